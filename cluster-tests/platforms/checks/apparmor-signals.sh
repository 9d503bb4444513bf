# with no-new-privileges, the processes of a container can signal and trace each other
# Reading another process's environment takes the permission to trace it.
is "$(skein run --rm --network none --security-opt no-new-privileges hello:1 sh -ec '
  cat /proc/self/attr/current
  sleep 600 &
  cat /proc/$!/environ >/dev/null
  kill $!
  echo delivered')" '*docker-default*delivered'
