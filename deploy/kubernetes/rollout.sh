#!/bin/sh
# Usage: rollout.sh [NAME [KUBECTL_OPTION...]]
#
# Replaces the pods of the StatefulSet NAME (raftkv) that differ from its template, and waits until all pods are ready.
# It evicts them, so the API server refuses to stop a pod that the disruption budget protects. It fails after TIMEOUT
# seconds (600) without progress, and can be interrupted and run again.
set -eu

name=${1:-raftkv}
[ $# = 0 ] || shift
selector=app.kubernetes.io/name=$name
timeout=${TIMEOUT:-600}
deadline=$(($(date +%s) + timeout))

# Without the budget, an eviction would always succeed.
namespace=$(kubectl "$@" get poddisruptionbudget "$name" --output 'jsonpath={.metadata.namespace}')

while [ "$(date +%s)" -lt "$deadline" ]; do
    state=$(kubectl "$@" get statefulset "$name" --output 'jsonpath={.metadata.generation},{.status.observedGeneration},{.spec.replicas},{.status.availableReplicas},{.status.updateRevision}')
    IFS=, read -r generation observed replicas available wanted << END
$state
END
    pods=$(kubectl "$@" get pods --selector "$selector" --output 'jsonpath={range .items[*]}{.metadata.name},{.metadata.uid},{.metadata.labels.controller-revision-hash},{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}{"\n"}{end}')
    finished=0
    for line in $pods; do
        IFS=, read -r pod uid revision ready deleted << END
$line
END
        if [ "$generation" != "$observed" ] || [ -n "$deleted" ]; then
            continue
        elif [ "$revision" = "$wanted" ]; then
            [ "$ready" != True ] || finished=$((finished + 1))
        # An available pod has been ready for minReadySeconds, in which the others learn its new address.
        elif [ "$ready" != True ] || [ "$available" = "$replicas" ]; then
            eviction='{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'$pod'"},"deleteOptions":{"preconditions":{"uid":"'$uid'"}}}'
            if reply=$(echo "$eviction" | kubectl "$@" create --filename - --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" 2>&1); then
                echo "replacing $pod"
                deadline=$(($(date +%s) + timeout))
                break
            fi
            case $reply in
                *"disruption budget"* | *TooManyRequests* | *Conflict* | *NotFound*) ;;
                *) echo "$reply" >&2 && exit 1 ;;
            esac
        fi
    done
    if [ "$finished" = "$replicas" ] && [ "${available:-0}" = "$replicas" ]; then
        echo "all $replicas pods of $name are up to date and ready"
        exit 0
    fi
    sleep 2
done

kubectl "$@" get pods --selector "$selector" >&2
echo "no progress for $timeout s; repair the pods that are not ready, and run this again" >&2
exit 1
