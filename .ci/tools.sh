# Installs the programs and packages that the tests need, and exports the variables that lead to them.
# .ci/run and .ci/with-tools source this file, after defining `step`.

export CONSTRAINTS=${CONSTRAINTS-.ci/constraints.txt} # a new release of another package must not fail a change
export STRICT_SKIPS=1                                 # a skip that tests/skips.py does not list is a failure
export PATH=$PATH:$PWD/build/bin
unset PYTHONDONTWRITEBYTECODE # as in the Makefile: compile each module once, not in every process

if [ "$(git rev-parse --is-shallow-repository)" != false ]; then
    echo "the checks need the git history; run them in a clone, after git fetch --unshallow" >&2
    exit 1
fi

without_services() ( # COMMAND…: run it under a policy that keeps Debian's packages from starting their servers
    policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then # a machine's own policy stays in force
        trap 'rm -f "$policy"' EXIT
        printf '#!/bin/sh\nexit 101\n' > "$policy"
        chmod +x "$policy"
    fi
    "$@"
)

need() { # PROGRAM=PACKAGE…: make sure that each PROGRAM is on the path; install the packages at once, if permitted
    local pair missing=()
    for pair; do
        command -v "${pair%=*}" > /dev/null || missing+=("${pair#*=}")
    done
    if [ "${#missing[@]}" -gt 0 ] && [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null; then
        apt-get update -qq
        without_services env DEBIAN_FRONTEND=noninteractive \
            apt-get install -y -qq --no-install-recommends "${missing[@]}"
    fi
    for pair; do
        command -v "${pair%=*}" > /dev/null || {
            echo "${pair%=*} is missing and cannot be installed from here; install ${pair#*=} and run this again" >&2
            exit 1
        }
    done
}

from_conda() { # NAME PACKAGE: install PACKAGE into build/NAME, unless it is there
    if [ ! -e "build/$1/$2.stamp" ]; then
        rm -rf "build/$1"
        micromamba create --yes --quiet --prefix "$PWD/build/$1" --channel conda-forge "$2"
        touch "build/$1/$2.stamp"
    fi
}

need_from_conda() { # PROGRAM PACKAGE: like `need`, for a program that Debian lacks
    if command -v "$1" > /dev/null; then
        return
    fi
    command -v micromamba > /dev/null || {
        echo "$1 is missing; install it or micromamba, and run this again" >&2
        exit 1
    }
    from_conda "$1" "$2"
    mkdir -p build/bin
    ln -sf "../$1/bin/$1" build/bin/
}

programs() {
    local wanted=(
        redis-server=redis-server # the conformance tests compare replies with a real Redis
        etcd=etcd-server          # and the registry with a real etcd
        redis-cli=redis-tools     # the end-to-end tests drive a node with it
        promtool=prometheus       # checks the metrics, the alert rules and the dashboard
        strace=strace             # chaos uses it to inject fsync errors
        npm=npm                   # installs the JavaScript clients
        rsync=rsync               # a test puts a data directory back with it
        curl=curl                 # the guide on web services calls its example with it
    )
    need "${wanted[@]}"
    make --no-print-directory node-packages
}

conda_programs() {
    need_from_conda helm 'kubernetes-helm=4'
    if [ -n "$has_newer_servers" ]; then # each in its own environment, because both packages have a redis-server
        from_conda redis 'redis-server=8.8'
        from_conda valkey 'valkey-server=9.1'
    fi
    [ -z "$has_client_python" ] || from_conda python3.15 'python=3.15'
}

python_packages() {
    make install
    [ -d "$OLD_REDIS_PY_DIR/redis-7.4.1.dist-info" ] ||
        .venv/bin/python -m pip install --quiet --no-deps --no-compile --upgrade --target "$OLD_REDIS_PY_DIR" redis==7.4.1
}

client_python() { # only pysyncobj, which is pure Python, may come as source: users must not need a compiler
    local source=build/python3.15/source # a build in the checkout would keep modules that have since been removed
    local options=(${CONSTRAINTS:+-c "$CONSTRAINTS"} --quiet --only-binary :all: --no-binary pysyncobj "./$source[fs,tls]")
    rm -rf "$source"
    mkdir "$source"
    cp -r raftkv cli benchmarks setup.cfg setup.py pyproject.toml README.md LICENSE "$source"
    if [ -x .venv/bin/uv ]; then
        .venv/bin/uv pip install --python "$CLIENT_PYTHON" --no-binary raftkv --reinstall "${options[@]}"
    else
        .venv/bin/python -m pip --python "$CLIENT_PYTHON" install --no-compile --force-reinstall "${options[@]}"
    fi
}

if [ -z "${RAFTKV_VECTORS-}" ] && [ -d ../shared/vectors ]; then
    export RAFTKV_VECTORS=$PWD/../shared/vectors
fi
has_newer_servers= has_client_python=
if [ -z "${NEWER_REDIS_SERVERS-}" ] && command -v micromamba > /dev/null; then
    has_newer_servers=yes
    export NEWER_REDIS_SERVERS=$PWD/build/redis/bin/redis-server:$PWD/build/valkey/bin/valkey-server
fi
if [ -z "${CLIENT_PYTHON-}" ] && command -v micromamba > /dev/null; then
    has_client_python=yes
    export CLIENT_PYTHON=$PWD/build/python3.15/bin/python
fi
export NODE_PATH=$PWD/build/node/node_modules REQUIRE_NODE_PACKAGES=1 # a test fails instead of being skipped
export OLD_REDIS_PY_DIR=$PWD/build/old-redis-py

need make=make
# Each of the three uses at most one core, and often waits for a download. None is left running if another fails.
installations=() installed=yes
step "system packages and JavaScript clients" programs &
installations+=($!)
step "programs from conda-forge" conda_programs &
installations+=($!)
step "Python packages" python_packages &
installations+=($!)
for installation in "${installations[@]}"; do
    wait "$installation" || installed=
done
[ -n "$installed" ] || exit 1
[ -z "$has_client_python" ] || step "installation on Python 3.15" client_python
