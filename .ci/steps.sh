# Runs and times the steps of .ci/run, which sources this file. A table of the times is printed at every exit.
# CPU time excludes processes that their parent did not wait for.

records=$(mktemp -d)
background=() # the ids of the background steps
verdict=failed # until the script reaches its end
printf '%8s %8s  %s\n' "wall s" "CPU s" step > "$records/table"

timed() { # NAME COMMAND…: run it, add a row to the table, and return its exit code
    local name=$1 TIMEFORMAT='%0R %0U %0S' times code wall user system
    shift
    times=$(mktemp "$records/times.XXXXXX")
    set +e
    # The outer subshell has no other children, so a background step that ends meanwhile is not counted.
    (time { (set -e; "$@") 2>&3 3>&-; }) 3>&2 2> "$times"
    code=$?
    set -e
    read -r wall user system < <(tail -n 1 "$times")
    [ "$code" = 0 ] || name="$name: FAILED with exit code $code"
    printf '%8d %8d  %s\n' "$wall" "$((user + system))" "$name" >> "$records/table"
    printf -- '-- %s (%d s, %d s of CPU)\n' "$name" "$wall" "$((user + system))"
    return "$code"
}

step() { # NAME COMMAND…
    printf '\n== %s (at %s s)\n' "$1" "$SECONDS"
    timed "$@"
}

beside() { # NAME COMMAND…: run it in the background, on CPU time that is left over, until `joined` waits for it
    set -m # in its own process group, which is ended if another step fails
    step "$1, in the background" nice -n 19 "${@:2}" < /dev/null > "$records/output.${#background[@]}" 2>&1 &
    background+=($!)
    set +m
}

joined() {
    local code=0 number
    for number in "${!background[@]}"; do
        wait "${background[number]}" || code=$?
        unset "background[number]"
        cat "$records/output.$number"
    done
    return "$code"
}

summarize() {
    local number
    for number in "${!background[@]}"; do
        kill -- "-${background[number]}" 2> /dev/null || true
    done
    echo
    cat "$records/table"
    printf '== %s (%s s)\n' "$verdict" "$SECONDS"
    rm -rf "$records"
}

trap summarize EXIT
