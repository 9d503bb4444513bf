/**
 * Every route that read-only users may call. `routes.test.ts` compares this list with the route
 * table, and `cluster-tests/security/readers.test.ts` searches the response of each route for
 * secrets.
 */
export const READER_ROUTES = `
  /_ping /version /info /system/df /events /swarm /swarm/unlockkey /nodes /nodes/{id}
  /services /services/{id} /services/{id}/logs /tasks /tasks/{id} /tasks/{id}/logs
  /images/json /images/{name*}/json /images/{name*}/history /distribution/{name*}/json
  /networks /networks/{id} /volumes /volumes/{name} /secrets /secrets/{id} /configs /configs/{id}
  /containers/json /containers/{name}/json /containers/{name}/top /containers/{name}/stats
  /containers/{name}/changes /containers/{name}/logs /exec/{id}/json
  /skein/services/{id}/last-update
  /metrics /healthz /readyz /skein/metrics/targets /skein/metrics/nodes/{id}
  /skein/stats /skein/stats/history
  /skein/mesh /skein/nodes/{id}/storage /skein/images
  /skein/volumes /skein/volumes/{name}/locations /skein/nodes/{node}/volumes
  /skein/nodes/{node}/volumes/{name} /skein/nodes/{node}/volumes/{name}/locations
  /skein/trust /skein/trust/resolve /skein/trust/verify
  /skein/rollout /skein/bundles
  /plugins /plugins/{name*}/json
  /skein/alerts /skein/policy /skein/policy/check /skein/audit/stream /skein/ui/caller
  /skein/links /skein/ports /skein/images/plan /skein/images/prefetch /skein/audit /skein/explain
  /skein/identity /skein/identity/bundle
  /skein/status /skein/changes`
  .trim()
  .split(/\s+/)
