/** The core's `/skein/` routes. Each feature declares its own in its `api-types.ts`. */
import type { input } from 'zod'
import type { Step, DryRunProblem } from './dry-run/steps.ts'
import type { StatusReport } from './problems/status-report.ts'
import type { ChangeFrame } from './changes/change-json.ts'
import type { ExplanationJson } from './services/explain-json.ts'
import type { StatsFrame } from './stats/current-stats.ts'
import type { StatsHistory } from './stats/past-stats.ts'
import type { AuditEventJson } from './swarm/audit-text.ts'
import type { JoinTokenRequest } from './swarm/swarm-schema.ts'
import type { RestoredObjectsJson, resumeBody } from './swarm/backup-routes.ts'
import type { LinkJson } from './nodes/link-routes.ts'
import type { MeshReport, StorageReport } from './nodes/survey-json.ts'
import type { RevocationJson } from './nodes/node-routes.ts'
import type { LastUpdateJson } from './services/last-update.ts'
import type { rotationBody } from './secrets/secret-schema.ts'
import type { passwordBody } from './registry/password-routes.ts'
import type { RotationJson } from './secrets/rotation.ts'
import type { DryRunJson } from './dry-run/dry-run.ts'
import type { StackRequestJson, DeployLineJson } from './stacks/stack-json.ts'
import type { StackPlanJson } from './stacks/plan-json.ts'
import type { CatalogueImage } from './images/catalogue-json.ts'
import type { TransferEstimateJson } from './images/image-plan.ts'
import type { PrefetchJson } from './images/prefetch.ts'
import type { VolumeListJson, LocationsJson } from './volumes/location-json.ts'
import type { InventoryJson } from './volumes/node-inventory.ts'
import type { VolumeJson } from './volumes/volume-json.ts'

export type StatsQuery = {
  /** `service` (the default), `task` or `node`. */
  by?: string
  service?: readonly string[]
  node?: readonly string[]
}

type AuditQuery = Partial<Record<'filters' | 'since' | 'until' | 'tail', string>>
type Steps = { Steps: readonly Step[] }
type Rotation = { access: 'change'; request: input<typeof rotationBody>; response: RotationJson }
type Prefetched = { query: { image: string }; response: CatalogueImage['Copies'] }

declare module '../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Report the health of the swarm and its current problems. */
    'GET /skein/status': { access: 'read'; response: StatusReport }
    /** Stream a summary of the swarm, and then its changes unless `stream` is 0. */
    'GET /skein/changes': { access: 'read'; query: { stream?: string }; lines: ChangeFrame }
    /** Explain the placement of a service or task. */
    'GET /skein/explain': { access: 'read'; query: { name: string }; response: ExplanationJson }
    /** Measure resource usage once, or repeatedly with `stream`. */
    'GET /skein/stats': {
      access: 'read'
      query: StatsQuery & { stream?: string }
      lines: StatsFrame
    }
    /** Report past resource usage, by default for 60 minutes. */
    'GET /skein/stats/history': {
      access: 'read'
      query: StatsQuery & { minutes?: string }
      response: StatsHistory
    }
    /** List who changed what, oldest first. */
    'GET /skein/audit': { access: 'read'; query: AuditQuery; response: readonly AuditEventJson[] }
    /** Stream the audit events `after` an index, and new ones with `follow`. */
    'GET /skein/audit/stream': {
      access: 'read'
      query: AuditQuery & { after?: string; follow?: string }
      lines: AuditEventJson
      produces: 'application/x-ndjson'
    }

    /** Create a join token that works only once. */
    'POST /skein/swarm/join-tokens': {
      access: 'change'
      request: JoinTokenRequest
      response: { Token: string }
    }
    /** Enable all features of this release in the swarm. */
    'POST /skein/swarm/upgrade': {
      access: 'change'
      query: { force?: string }
      response: { Release: string; Without: readonly string[] }
    }
    /** Save an encrypted copy of the swarm's definitions. `Data` is base64-encoded. */
    'GET /skein/backup': { access: 'change'; response: { Key: string; Data: string } }
    /** Restore missing objects from a backup. The body is the key, a newline and the data. */
    'POST /skein/backup': {
      access: 'change'
      consumes: 'application/octet-stream'
      response: RestoredObjectsJson
    }

    /** List the ports on which other nodes reach this one. */
    'GET /skein/ports': { access: 'read'; response: { MeshPorts: number[]; DataPathPort: number } }
    /** List this node's links to all nodes, or to one. */
    'GET /skein/links': { access: 'read'; query: { node?: string }; response: readonly LinkJson[] }
    /** List the links between all nodes. */
    'GET /skein/mesh': { access: 'read'; response: MeshReport }
    /** Report a node's disk usage, images and image transfers. */
    'GET /skein/nodes/{id}/storage': { access: 'read'; response: StorageReport }
    /** Save a new address for a node, and try to connect to it. */
    'POST /skein/nodes/{id}/reach': {
      access: 'change'
      request: { Address: string }
      response: { Answers: boolean }
    }
    /** Revoke a node, and list the credentials that it had access to. */
    'POST /skein/nodes/{id}/revoke': {
      access: 'change'
      query: { force?: string }
      response: RevocationJson
    }

    /** List the fields that a service's last update changed. */
    'GET /skein/services/{id}/last-update': { access: 'read'; response: LastUpdateJson }
    /** Spread a service's tasks evenly over the nodes. */
    'POST /skein/services/{id}/rebalance': { access: 'change' }
    /** Cancel a rebalance. */
    'DELETE /skein/services/{id}/rebalance': { access: 'change' }
    /** Start a restored service that is waiting for its volumes. */
    'POST /skein/services/{id}/resume': { access: 'change'; request: input<typeof resumeBody> }
    /** Give a secret new content, or that of an earlier version, and update its services. */
    'POST /skein/secrets/{id}/rotate': Rotation
    /** Give a config new content, or that of an earlier version, and update its services. */
    'POST /skein/configs/{id}/rotate': Rotation

    /** Report which of a series of requests would be rejected. */
    'POST /skein/validate': {
      access: 'change'
      request: Steps
      response: { Problems: readonly DryRunProblem[] }
    }
    /** Predict the effect of a series of requests. */
    'POST /skein/dry-run': { access: 'change'; request: Steps; response: DryRunJson }
    /** Predict the effect of deploying a stack file. */
    'POST /skein/stacks/{name}/plan': {
      access: 'change'
      request: StackRequestJson
      response: StackPlanJson
    }
    /** Deploy a stack file. */
    'POST /skein/stacks/{name}/deploy': {
      access: 'change'
      request: StackRequestJson
      lines: DeployLineJson
    }

    /** List the images in the swarm, and the nodes that have them. */
    'GET /skein/images': { access: 'read'; response: readonly CatalogueImage[] }
    /** Estimate how much of an image each node would fetch. */
    'GET /skein/images/plan': {
      access: 'read'
      query: { image: string; constraint?: readonly string[] }
      response: readonly TransferEstimateJson[]
    }
    /** Copy an image to nodes before a service needs it. */
    'POST /skein/images/prefetch': {
      access: 'change'
      request: { Image: string; Constraints?: readonly string[] }
      response: PrefetchJson
    }
    /** Report the state of a prefetch on each node. */
    'GET /skein/images/prefetch': { access: 'read' } & Prefetched
    /** Cancel a prefetch. */
    'DELETE /skein/images/prefetch': { access: 'change' } & Prefetched
    /** Show or rotate a user's password for this node's registry. */
    'POST /skein/registry/password': {
      access: 'change'
      request: input<typeof passwordBody>
      response: { User: string; Password: string; Address: string; Warning: string }
    }

    /** List the volumes of all nodes, and measure them with `size`. */
    'GET /skein/volumes': {
      access: 'read'
      query: { filters?: string; size?: string }
      response: VolumeListJson
    }
    /** List the nodes that have a volume or a copy of it. */
    'GET /skein/volumes/{name}/locations': { access: 'read'; response: LocationsJson }
    /** Save a volume as an archive. With `pause`, its containers are paused meanwhile. */
    'GET /skein/volumes/{name}/files': {
      access: 'change'
      query: { pause?: string }
      produces: 'application/x-tar'
    }
    /** Restore a volume from an archive. The response has a body only if there are warnings. */
    'POST /skein/volumes/{name}/files': {
      access: 'change'
      consumes: 'application/x-tar'
      response: { Warnings: readonly string[] } | undefined
    }
    /** List the volumes of one node, and measure them with `size`. */
    'GET /skein/nodes/{node}/volumes': {
      access: 'read'
      query: { size?: string }
      response: InventoryJson
    }
    /** Inspect a volume on any node. */
    'GET /skein/nodes/{node}/volumes/{name}': { access: 'read'; response: VolumeJson }
    /** Remove a volume on any node. */
    'DELETE /skein/nodes/{node}/volumes/{name}': { access: 'change'; query: { force?: string } }
    /** List the locations of a volume, as any node sees them. */
    'GET /skein/nodes/{node}/volumes/{name}/locations': { access: 'read'; response: LocationsJson }
    /** Save a volume on any node as an archive. */
    'GET /skein/nodes/{node}/volumes/{name}/files': SkeinRoutes['GET /skein/volumes/{name}/files']
    /** Restore a volume on any node from an archive. */
    'POST /skein/nodes/{node}/volumes/{name}/files': SkeinRoutes['POST /skein/volumes/{name}/files']
  }
}
