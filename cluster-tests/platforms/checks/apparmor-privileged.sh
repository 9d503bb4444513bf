# a privileged container has no AppArmor profile, not even that of the runtime
is "$(skein run --rm --network none --privileged hello:1 cat /proc/self/attr/current)" unconfined
