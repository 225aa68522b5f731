"""Where commands get their settings.

::

    node_password  keeps a client's login from becoming the cluster's password
    options        options that also read an environment variable and a settings file, and their error reporting
    file           the --config option
    file_check     the validation of TOML settings files
    reread         reads a running node's settings again
    value_types    paths with ``~``, durations and sizes
    node_types     names, addresses and lists of members
    login_options  the --user and password options
    server_option  the --server and --timeout options, and the client that they configure
    peer_options   the options with which an operator reaches the peer ports
    default_server the other nodes of the development cluster, for commands without --server
    node_options   a node's settings as options
    backup_location  opens SRC or DEST, and waits for a store that fails
    data_owner     refuses a data directory of another user
    single_node    the settings of a bare `raftkv node`
"""
