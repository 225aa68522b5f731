"""A cluster to explore cell by cell, in a notebook or an editor that supports `# %%`.

It needs no data directory or port configuration, and leaves nothing behind.
"""

# %% Three nodes in this process
import raftkv
from raftkv.testing.cluster import Cluster

cluster = Cluster().start()
one, two, three = cluster.nodes

# %% A write on one node is visible on all
settings = raftkv.ReplicatedDict(one, "settings")
settings |= {"colour": "blue", "size": 3}
print(raftkv.ReplicatedDict(two, "settings").copy(consistent=True))  # {'colour': 'blue', 'size': 3}

# %% The cluster survives the loss of its leader
dead = cluster.leader
cluster.kill(dead)
visits = raftkv.ReplicatedCounter(cluster.client, "visits")
print([visits.add() for _ in range(3)])  # [1, 2, 3]
print(cluster.leader is dead)  # False

# %% With two of three nodes down, writes fail but local reads still work
left = cluster.leader
cluster.kill(*(node for node in cluster.nodes if node not in (dead, left)))
mine = raftkv.ReplicatedDict(left, "settings")
print(mine["colour"])  # blue
try:
    mine.within(0.5)["colour"] = "red"
except raftkv.RaftkvError as error:
    print(isinstance(error, raftkv.Unavailable | raftkv.Uncertain))  # True

# %% The nodes restart, and writes resume
cluster.restart(*(node for node in cluster.nodes if node is not left))
mine.within(30)["size"] = 4
print(raftkv.ReplicatedDict(dead, "settings").get("size", consistent=True))  # 4

# %% Shut down
cluster.close()
