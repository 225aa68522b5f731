# Every command of the harness begins with these definitions.
set -eu

sudo() { "$@"; }

docker() {
    case "$1 $2" in
        "compose build") ;; # The sandbox has no network, so `make test-deploy` has built the image.
        compose\ *) docker-compose "${@:2}" ;;
        *) podman "$@" ;;
    esac
}

# The API server would pass these two to a kubelet.
kubectl() {
    case $1 in
        exec) podman exec "${2#pod/}" "${@:4}" ;;
        cp) tar -C "$2" -c . | podman exec -i "${3%%:*}" sh -c 'mkdir "$0" && tar -C "$0" -x' "${3#*:}" ;;
        *) command kubectl "$@" ;;
    esac
}
