# a container can use only the devices that it was given, in the given mode
disk=$(findmnt --noheadings --output SOURCE /)
seen=$(skein run --rm --network none --device "$disk:/dev/given:r" hello:1 sh -c '
  head -c 512 /dev/given | wc -c
  (: >/dev/given) 2>&1
  mknod /dev/other c 1 11 && head -c 1 /dev/other 2>&1
  true')
is "$seen" $'512\n*/dev/given: Operation not permitted\n*/dev/other: Operation not permitted'
