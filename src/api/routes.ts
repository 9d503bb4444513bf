/** The endpoint table, in the order in which routes are tried. */
import { withDataKey } from './access/data-key.ts'
import { attachRoutes } from './containers/attach.ts'
import { auditRoutes } from './swarm/audit-routes.ts'
import { backupRoutes } from './swarm/backup-routes.ts'
import { buildRoutes } from './build/build-routes.ts'
import {
  containerCollectionRoutes,
  containerLifecycleRoutes,
} from './containers/lifecycle-routes.ts'
import { containerFileRoutes } from './containers/container-files.ts'
import { containerOperationRoutes } from './containers/operation-routes.ts'
import { containerRoutes } from './containers/container-routes.ts'
import { diskUsageRoutes } from './system/disk-usage.ts'
import { dryRunRoutes } from './dry-run/dry-run-routes.ts'
import { eventRoutes } from './system/event-routes.ts'
import { execRoutes } from './containers/exec.ts'
import { explainRoutes } from './services/explain-routes.ts'
import { secretAndConfigRoutes } from './secrets/secret-routes.ts'
import { imagePlanRoutes } from './images/image-plan.ts'
import { imageRoutes } from './images/image-routes.ts'
import { linkRoutes } from './nodes/link-routes.ts'
import { containerLogRoutes, logRoutes } from './services/log-routes.ts'
import { networkRoutes } from './networks/network-routes.ts'
import { nodeRoutes } from './nodes/node-routes.ts'
import { prefetchRoutes } from './images/prefetch.ts'
import { registryPasswordRoutes } from './registry/password-routes.ts'
import { registryRoutes } from './images/pull-push-routes.ts'
import { serviceRoutes } from './services/service-routes.ts'
import { swarmRoutes } from './swarm/swarm-routes.ts'
import { systemRoutes } from './system/system-routes.ts'
import { taskRoutes } from './services/task-routes.ts'
import { unsupportedRoutes } from './system/unsupported.ts'
import { volumeFileRoutes } from './volumes/archive-routes.ts'
import { volumeRoutes } from './volumes/volume-routes.ts'
import type { ApiComponents } from './ports.ts'
import type { Route } from './http/router.ts'

/** Every endpoint of the API. */
export function allRoutes(components: ApiComponents): readonly Route[] {
  return [
    ...systemRoutes(components),
    ...diskUsageRoutes(components),
    ...swarmRoutes(components),
    ...nodeRoutes(components),
    ...linkRoutes(components),
    ...withDataKey(components, serviceRoutes(components)),
    ...withDataKey(components, taskRoutes(components)),
    ...explainRoutes(components),
    ...logRoutes(components),
    ...imageRoutes(components),
    ...buildRoutes(components),
    ...imagePlanRoutes(components),
    ...prefetchRoutes(components),
    ...registryRoutes(components),
    ...registryPasswordRoutes(components),
    ...networkRoutes(components),
    ...withDataKey(components, secretAndConfigRoutes(components)),
    ...withDataKey(components, dryRunRoutes(components)),
    ...volumeRoutes(components),
    ...volumeFileRoutes(components),
    ...containerRoutes(components),
    ...singleContainerRoutes(components),
    ...containerCollectionRoutes(components),
    ...eventRoutes(components),
    ...auditRoutes(components),
    ...withDataKey(components, backupRoutes(components)),
    ...unsupportedRoutes(),
  ]
}

/** Operations on a single container. Managers relay these requests to other nodes. */
export function singleContainerRoutes(components: ApiComponents): readonly Route[] {
  return [
    ...containerLifecycleRoutes(components),
    ...containerOperationRoutes(components),
    ...containerFileRoutes(components),
    ...attachRoutes(components),
    ...execRoutes(components),
    ...containerLogRoutes(components),
  ]
}
