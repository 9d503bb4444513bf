# exec passes on input, output and the exit code, and explains a missing command
skein run --detach --name host --network none hello:1
is "$(echo in | skein exec --interactive host sh -c 'cat; exit 3'; echo $?)" $'in\n3'
is "$(skein exec host missing 2>&1; echo $?)" $'*missing*not found*\n12[67]'
api '/containers/host?force=1' -X DELETE
