# The sample's build, which does what check.sh wrote into index.html.
case $(cat index.html) in
first*)
    (setsid busybox sleep 2000000 > /dev/null 2>&1 &)
    # Until check.sh has looked at the build, and ends this.
    busybox sleep 1000000 || true
    ;;
memory)
    tail /dev/zero
    ;;
pids)
    # This shell is the first.
    for count in $(seq 2 100); do
        busybox sleep 3000000 &
        echo "$count processes run"
    done
    ;;
esac
