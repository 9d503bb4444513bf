# pause freezes a container, and unpause thaws it
skein run --detach --name paused --network none hello:1
events=$(cgroup_of paused)/cgroup.events
api /containers/paused/pause -X POST
is "$(grep frozen "$events")" 'frozen 1'
is "$(api /containers/paused/json | jq -r .State.Status)" paused
api /containers/paused/unpause -X POST
is "$(grep frozen "$events")" 'frozen 0'
api '/containers/paused?force=1' -X DELETE
