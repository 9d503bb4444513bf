/** The core's `/skein/` routes. Each feature declares its own in its `api-types.ts`. */
import type { EditResult, FileEdit } from '../store/specs/local-volume.ts'
import type { DockerVolumeJson } from './nodes/docker-host.ts'
import type { input } from 'zod'
import type { Step, DryRunProblem } from './dry-run/steps.ts'
import type { StatusReport } from './problems/status-report.ts'
import type { ChangeFrame } from './changes/change-json.ts'
import type { ExplanationJson } from './services/explain-json.ts'
import type { StatsFrame } from './stats/current-stats.ts'
import type { StatsHistory } from './stats/past-stats.ts'
import type { AuditEventJson } from './swarm/audit-text.ts'
import type { JoinTokenRequest } from './swarm/swarm-schema.ts'
import type {
  LabelledTokenJson,
  RevealedTokenJson,
  labelledTokenBody,
} from './swarm/token-routes.ts'
import type { RestoredObjectsJson, resumeBody } from './swarm/backup-routes.ts'
import type { LinkJson } from './nodes/link-routes.ts'
import type { MeshReport, StorageReport } from './nodes/survey-json.ts'
import type { RevocationJson } from './nodes/node-routes.ts'
import type { LastUpdateJson } from './services/last-update.ts'
import type { jointRotationBody, rotationBody } from './secrets/secret-schema.ts'
import type { passwordBody } from './registry/password-routes.ts'
import type { JointRotationJson, RotationJson } from './secrets/rotation.ts'
import type { DryRunJson } from './dry-run/dry-run.ts'
import type { StackDefinitionJson, StackRequestJson, DeployLineJson } from './stacks/stack-json.ts'
import type { DeploymentJson, DeploymentRequestJson } from './stacks/deployment-json.ts'
import type { StackHistoryJson } from './stacks/deployment-json.ts'
import type { StackPlanJson } from './stacks/plan-json.ts'
import type { CatalogueImage } from './images/catalogue-json.ts'
import type { TransferEstimateJson } from './images/image-plan.ts'
import type { PrefetchJson } from './images/prefetch.ts'
import type { VolumeListJson, LocationsJson } from './volumes/location-json.ts'
import type { InventoryJson } from './volumes/node-inventory.ts'
import type { VolumeJson } from './volumes/volume-json.ts'
import type { RemovalJson } from './images/image-routes.ts'
import type { DiskUsageJson } from './system/disk-usage.ts'

export interface SystemPruneJson {
  readonly ContainersDeleted: readonly string[]
  readonly VolumesDeleted: readonly string[]
  readonly ImagesDeleted: readonly RemovalJson[]
  /** In bytes, including the build cache. */
  readonly SpaceReclaimed: number
  /** Why the images were not pruned, if everything else was. */
  readonly ImagesError?: string
}

export type StatsQuery = {
  /** `service` (the default), `task` or `node`. */
  by?: string
  /** Names or IDs. It cannot be combined with `by=node`. */
  service?: readonly string[]
  /** Names or IDs. */
  node?: readonly string[]
}

type AuditQuery = {
  /** The keys are `user`, `node`, `command`, `type`, `name` and `rule`. */
  filters?: string
  /** The earliest time, in Unix seconds or RFC 3339. It cannot be a duration such as `1h`. */
  since?: string
  /** The latest time, in the same format as `since`. */
  until?: string
  /** A whole number: how many of the newest matching events to return. The default is all. */
  tail?: string
}
/**
 * Up to 5000 API requests, such as `POST /services/create`. Each sees the effects of the earlier
 * ones. A step can create, update, remove, promote or rebalance a service, update a node, create a
 * network, create or update a secret or config, or record a bundle.
 */
type Steps = { Steps: readonly Step[] }
type Rotation = { access: 'change'; request: input<typeof rotationBody>; response: RotationJson }
type Prefetched = { query: { image: string }; response: CatalogueImage['Copies'] }

declare module '../http/skein-routes.ts' {
  interface SkeinRoutes {
    /**
     * Report the swarm's health and problems. With `confirm=true`, ask the nodes before reporting
     * that there are none. With `confirm=always`, ask them in any case.
     */
    'GET /skein/status': { access: 'read'; query: { confirm?: string }; response: StatusReport }
    /** Stream a summary of the swarm, and then its changes unless `stream=0`. */
    'GET /skein/changes': { access: 'read'; query: { stream?: string }; lines: ChangeFrame }
    /** Explain the placement of the service or task whose name or ID is `name`. */
    'GET /skein/explain': { access: 'read'; query: { name: string }; response: ExplanationJson }
    /** Measure resource usage once, or every two seconds with `stream=1`. */
    'GET /skein/stats': {
      access: 'read'
      query: StatsQuery & { stream?: string }
      lines: StatsFrame
    }
    /**
     * Report resource usage in the last `minutes`: a whole number from 1 to 1440, by default 60.
     */
    'GET /skein/stats/history': {
      access: 'read'
      query: StatsQuery & { minutes?: string }
      response: StatsHistory
    }
    /** List who changed what, oldest first. */
    'GET /skein/audit': { access: 'read'; query: AuditQuery; response: readonly AuditEventJson[] }
    /**
     * Stream the audit events, and wait for new ones with `follow=1`. To resume, set `after` to the
     * `Index` of the last event that you received. It cannot be combined with `tail`.
     */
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
    /** List the labelled join tokens, without their secrets. */
    'GET /skein/swarm/labelled-tokens': { access: 'read'; response: readonly LabelledTokenJson[] }
    /** Create a worker token that gives `Labels` to each node that joins with it. */
    'POST /skein/swarm/labelled-tokens': {
      access: 'change'
      request: input<typeof labelledTokenBody>
      response: RevealedTokenJson
    }
    /** Show a labelled join token with its secret. */
    'GET /skein/swarm/labelled-tokens/{name}': { access: 'change'; response: RevealedTokenJson }
    /** Remove a labelled join token. The nodes that joined with it stay in the swarm. */
    'DELETE /skein/swarm/labelled-tokens/{name}': { access: 'change' }
    /**
     * Enable all features of this release in the swarm. `force=1` leaves out the nodes that are
     * down or run an older release, and `Without` lists them.
     */
    'POST /skein/swarm/upgrade': {
      access: 'change'
      query: { force?: string }
      response: { Release: string; Without: readonly string[] }
    }
    /** Save an encrypted copy of the swarm's definitions. `Data` is base64-encoded. */
    'GET /skein/backup': { access: 'change'; response: { Key: string; Data: string } }
    /**
     * Restore missing objects from a backup. The body is its `Key`, a newline and its `Data`,
     * decoded from base64.
     */
    'POST /skein/backup': {
      access: 'change'
      consumes: 'application/octet-stream'
      response: RestoredObjectsJson
    }

    /** List the ports on which other nodes reach this one. */
    'GET /skein/ports': { access: 'read'; response: { MeshPorts: number[]; DataPathPort: number } }
    /** List this node's links to all nodes, or to the one whose name or ID is `node`. */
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
    /**
     * Revoke a node, and list the credentials that it had access to. `force=1` revokes a manager
     * even if the quorum depends on it.
     */
    'POST /skein/nodes/{id}/revoke': {
      access: 'change'
      query: { force?: string }
      response: RevocationJson
    }

    /** List the fields that a service's last update changed. */
    'GET /skein/services/{id}/last-update': { access: 'read'; response: LastUpdateJson }
    /** Update the tasks that wait for a service's canaries. `force` skips the check of those. */
    'POST /skein/services/{id}/promote': { access: 'change'; query: { force?: string } }
    /** Spread a service's tasks evenly over the nodes. */
    'POST /skein/services/{id}/rebalance': { access: 'change' }
    /** Cancel a rebalance. */
    'DELETE /skein/services/{id}/rebalance': { access: 'change' }
    /**
     * Start a restored service that is waiting for its volumes. `Slots` maps slot numbers to the
     * nodes that have their data, and `Node` applies to all other slots.
     */
    'POST /skein/services/{id}/resume': { access: 'change'; request: input<typeof resumeBody> }
    /** Give a secret new content, or that of an earlier version, and update its services. */
    'POST /skein/secrets/{id}/rotate': Rotation
    /** Give a config new content, or that of an earlier version, and update its services. */
    'POST /skein/configs/{id}/rotate': Rotation
    /** Rotate several secrets and configs together, with one update for each service. */
    'POST /skein/rotations': {
      access: 'change'
      request: input<typeof jointRotationBody>
      response: JointRotationJson
    }

    /** Report which of a series of requests would be rejected. */
    'POST /skein/validate': {
      access: 'change'
      request: Steps
      response: { Problems: readonly DryRunProblem[]; MissingImages?: readonly DryRunProblem[] }
    }
    /** Predict the effect of a series of requests. */
    'POST /skein/dry-run': { access: 'change'; request: Steps; response: DryRunJson }
    /** Describe a running stack as a stack file without secrets, for editing. */
    'GET /skein/stacks/{name}/definition': { access: 'read'; response: StackDefinitionJson }
    /**
     * Read the logs of a stack, or of each named `service` in it, merged by time. The other
     * parameters and the frames are those of `GET /services/{id}/logs`.
     */
    'GET /skein/stacks/{name}/logs': {
      access: 'read'
      query: {
        service?: readonly string[]
        stdout?: string
        stderr?: string
        follow?: string
        since?: string
        until?: string
        tail?: string
        timestamps?: string
        details?: string
      }
      produces: 'application/vnd.docker.multiplexed-stream'
    }
    /** Predict the effect of deploying a stack file. */
    'POST /skein/stacks/{name}/plan': {
      access: 'change'
      request: StackRequestJson
      response: StackPlanJson
    }
    /** List the last deployments of a stack. */
    'GET /skein/stacks/{name}/deployments': { access: 'read'; response: StackHistoryJson }
    /** Submit a deployment or a rollback, which the leader carries out when its turn has come. */
    'POST /skein/stacks/{name}/deployments': {
      access: 'change'
      request: DeploymentRequestJson
      response: DeploymentJson
    }
    /** Inspect a deployment. With `after`, wait a few seconds for a `Version` greater than that. */
    'GET /skein/deployments/{id}': {
      access: 'read'
      query: { after?: string }
      response: DeploymentJson
    }
    /** Cancel a deployment. With `interrupt`, Swarm's rules only skip its waits, as for Ctrl-C. */
    'POST /skein/deployments/{id}/cancel': { access: 'change'; query: { interrupt?: string } }
    /** Deploy a stack file. */
    'POST /skein/stacks/{name}/deploy': {
      access: 'change'
      request: StackRequestJson
      lines: DeployLineJson
    }

    /** List the images in the swarm, and the nodes that have them. */
    'GET /skein/images': { access: 'read'; response: readonly CatalogueImage[] }
    /**
     * Estimate how much of an image each node would fetch. This node must have the image. A
     * `constraint` such as `node.role==worker` selects the nodes.
     */
    'GET /skein/images/plan': {
      access: 'read'
      query: { image: string; constraint?: readonly string[] }
      response: readonly TransferEstimateJson[]
    }
    /**
     * Copy an image to nodes before a service needs it. `Constraints` such as `node.role==worker`
     * select the nodes.
     */
    'POST /skein/images/prefetch': {
      access: 'change'
      request: { Image: string; Constraints?: readonly string[] }
      response: PrefetchJson
    }
    /** Report the state of a prefetch on each node. */
    'GET /skein/images/prefetch': { access: 'read' } & Prefetched
    /** Cancel a prefetch. */
    'DELETE /skein/images/prefetch': { access: 'change' } & Prefetched
    /** Show or rotate a user's password for this node's registry. `User` defaults to the caller. */
    'POST /skein/registry/password': {
      access: 'change'
      request: input<typeof passwordBody>
      response: { User: string; Password: string; Address: string; Warning: string }
    }

    /**
     * List the volumes of all nodes, and measure them with `size=1`. The keys of `filters` are
     * `dangling`, `driver`, `label`, `name`, `node`, `role` and `service`.
     */
    'GET /skein/volumes': {
      access: 'read'
      query: { filters?: string; size?: string }
      response: VolumeListJson
    }
    /** List the nodes that have a volume or a copy of it. */
    'GET /skein/volumes/{name}/locations': { access: 'read'; response: LocationsJson }
    /** Save a volume as an archive. With `pause=1`, its containers are paused during the save. */
    'GET /skein/volumes/{name}/files': {
      access: 'change'
      query: { pause?: string }
      produces: 'application/x-tar'
    }
    /**
     * Restore a volume from an archive. With `create=1`, an existing volume is an error. The
     * response has a body only if there are warnings.
     */
    'POST /skein/volumes/{name}/files': {
      access: 'change'
      query: { create?: string }
      consumes: 'application/x-tar'
      response: { Warnings: readonly string[] } | undefined
    }
    /** Compare files with those in a volume, and replace the ones that come with their content. */
    'POST /skein/volumes/{name}/edits': {
      access: 'change'
      request: { Files: readonly FileEdit[] }
      response: EditResult
    }
    /**
     * Check which of the paths a node lacks, whether it meets the placement constraints, and which
     * of the volumes hold data in Docker on that node.
     */
    'GET /skein/nodes/{node}/paths': {
      access: 'change'
      query: {
        path?: readonly string[]
        constraint?: readonly string[]
        volume?: readonly string[]
      }
      response: {
        Missing: readonly string[]
        MeetsConstraints: boolean
        /** Absent before release 0.5.0. */
        DockerVolumes?: readonly DockerVolumeJson[]
        /** Whether `/var/run/docker.sock` exists and is not Skein's. Absent before 0.5.0. */
        HasDockerSocket?: boolean
      }
    }
    /**
     * Remove this node's stopped containers, dangling images and build cache. `all=1` adds all
     * unused images, and `volumes=1` unused anonymous volumes.
     */
    'POST /skein/prune': {
      access: 'change'
      query: { all?: string; volumes?: string; filters?: string }
      response: SystemPruneJson
    }
    /** Remove unused data on any node. */
    'POST /skein/nodes/{node}/prune': SkeinRoutes['POST /skein/prune']
    /** Report the disk usage of any node, like Docker's `GET /system/df`. */
    'GET /skein/nodes/{node}/system/df': { access: 'read'; response: DiskUsageJson }
    /** List the volumes of one node, and measure them with `size=1`. */
    'GET /skein/nodes/{node}/volumes': {
      access: 'read'
      query: { size?: string }
      response: InventoryJson
    }
    /** Inspect a volume on any node. */
    'GET /skein/nodes/{node}/volumes/{name}': { access: 'read'; response: VolumeJson }
    /** Remove a volume on any node. With `force=1`, a missing volume is not an error. */
    'DELETE /skein/nodes/{node}/volumes/{name}': { access: 'change'; query: { force?: string } }
    /** List the locations of a volume, as any node sees them. */
    'GET /skein/nodes/{node}/volumes/{name}/locations': { access: 'read'; response: LocationsJson }
    /** Save a volume on any node as an archive. `pause=1` pauses its containers during the save. */
    'GET /skein/nodes/{node}/volumes/{name}/files': SkeinRoutes['GET /skein/volumes/{name}/files']
    /**
     * Restore a volume on any node from an archive. Without warnings, there is no response body.
     */
    'POST /skein/nodes/{node}/volumes/{name}/files': SkeinRoutes['POST /skein/volumes/{name}/files']
    /** Compare or replace files in a volume on any node. */
    'POST /skein/nodes/{node}/volumes/{name}/edits': SkeinRoutes['POST /skein/volumes/{name}/edits']
  }
}
