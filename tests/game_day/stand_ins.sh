# Every block of a page runs after these definitions. terminal.py answers the requests, on the descriptors that it names.
set -euo pipefail

ask() { # PROGRAM ARGUMENT…
    local code
    cat > "$EXCHANGE/input"
    printf '%s\0' "$PWD" "${RAFTKV_CONFIG-}" "$@" > "$EXCHANGE/request"
    echo >&"$REQUESTS"
    read -r -u "$REPLIES" code
    cat "$EXCHANGE/output"
    return "$code"
}

raftkv() { ask raftkv "$@"; }
systemctl() { ask systemctl "$@"; }

env() ( # -u NAME COMMAND…; the program of that name cannot call a function
    unset "$2"
    "${@:3}"
)

# The machines are directories.
scp() { cp "$@"; }

# There is only one user.
runuser() { "${@:4}"; } # -u USER -- COMMAND…
chown() { :; }
