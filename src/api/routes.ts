/** The endpoint table, in the order in which routes are tried. */
import { needingDataKey } from './data-key.ts'
import { attachRoutes } from './handlers/attach.ts'
import { auditRoutes } from './handlers/audit.ts'
import { backupRoutes } from './handlers/backup.ts'
import { containerLifeRoutes } from './handlers/container-life.ts'
import { containerFileRoutes } from './handlers/container-files.ts'
import { containerWorkRoutes } from './handlers/container-work.ts'
import { containerRoutes } from './handlers/containers.ts'
import { diskUseRoutes } from './handlers/disk-use.ts'
import { eventRoutes } from './handlers/events.ts'
import { execRoutes } from './handlers/exec.ts'
import { fileRoutes } from './handlers/files.ts'
import { imagePlanRoutes } from './handlers/image-plan.ts'
import { imageRoutes } from './handlers/images.ts'
import { linkRoutes } from './handlers/links.ts'
import { containerLogRoutes, logRoutes } from './handlers/logs.ts'
import { networkRoutes } from './handlers/networks.ts'
import { nodeRoutes } from './handlers/nodes.ts'
import { prefetchRoutes } from './handlers/prefetch.ts'
import { registryPasswordRoutes } from './handlers/registry-password.ts'
import { registryRoutes } from './handlers/registry.ts'
import { serviceRoutes } from './handlers/services.ts'
import { swarmRoutes } from './handlers/swarm.ts'
import { systemRoutes } from './handlers/system.ts'
import { taskRoutes } from './handlers/tasks.ts'
import { unsupportedRoutes } from './handlers/unsupported.ts'
import { volumeFileRoutes } from './handlers/volume-files.ts'
import { volumeRoutes } from './handlers/volumes.ts'
import type { ApiComponents } from './ports.ts'
import type { Route } from './router.ts'

/** Every endpoint of the API. */
export function allRoutes(components: ApiComponents): readonly Route[] {
  return [
    ...systemRoutes(components),
    ...diskUseRoutes(components),
    ...swarmRoutes(components),
    ...nodeRoutes(components),
    ...linkRoutes(components),
    ...needingDataKey(components, serviceRoutes(components)),
    ...needingDataKey(components, taskRoutes(components)),
    ...logRoutes(components),
    ...imageRoutes(components),
    ...imagePlanRoutes(components),
    ...prefetchRoutes(components),
    ...registryRoutes(components),
    ...registryPasswordRoutes(components),
    ...networkRoutes(components),
    ...needingDataKey(components, fileRoutes(components)),
    ...volumeRoutes(components),
    ...volumeFileRoutes(components),
    ...containerRoutes(components),
    ...containerUseRoutes(components),
    ...containerLifeRoutes(components),
    ...eventRoutes(components),
    ...auditRoutes(components),
    ...needingDataKey(components, backupRoutes(components)),
    ...unsupportedRoutes(),
  ]
}

/** What can be done with one container; managers ask other nodes for these. */
export function containerUseRoutes(components: ApiComponents): readonly Route[] {
  return [
    ...containerWorkRoutes(components),
    ...containerFileRoutes(components),
    ...attachRoutes(components),
    ...execRoutes(components),
    ...containerLogRoutes(components),
  ]
}
