/** Tells `skein deploy` whether a node could provide a service's bind mounts. */
import { stat } from 'node:fs/promises'
import { hasErrno } from '../../base/errors.ts'
import { meetsConstraintExpressions } from '../../control/model/constraints.ts'
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { DOCKER_SOCKET } from '../../base/socket-paths.ts'
import type { ApiComponents } from '../components.ts'
import { findDockerVolumes, isForeignSocket } from './docker-host.ts'

/** The route requires `change` access, because it reveals which files the node has. */
export function nodePathRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/nodes/{node}/paths', 'change', async ({ query }) => {
      const { store, nodeId = '' } = components.context() ?? {}
      const node = store?.get('nodes', nodeId)
      const Missing: string[] = []
      for (const path of query.getAll('path')) if (await isMissing(path)) Missing.push(path)
      const MeetsConstraints =
        node !== undefined && meetsConstraintExpressions(query.getAll('constraint'), node)
      const DockerVolumes = await findDockerVolumes(query.getAll('volume'))
      const HasDockerSocket = await isForeignSocket(DOCKER_SOCKET, components.socketPath)
      return json({ Missing, MeetsConstraints, DockerVolumes, HasDockerSocket })
    }),
  ]
}

/** A path that cannot be examined may exist, and its task reports the error. */
function isMissing(path: string): Promise<boolean> {
  return stat(path).then(
    () => false,
    (error: unknown) => hasErrno(error, 'ENOENT', 'ENOTDIR'),
  )
}
