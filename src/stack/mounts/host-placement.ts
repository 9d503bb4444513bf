/** Asks the nodes for a service's host paths, and keeps it away from those that lack them. */
import type { DockerVolumeJson } from '../../api/nodes/docker-host.ts'
import { nameList } from '../../base/wording.ts'
import { ApiError } from '../../client/connection.ts'
import type { SwarmApi } from '../../client/swarm-api.ts'
import type { Bind, StackDraft } from './stack-draft.ts'

/** A node that takes longer, for example because a file server hangs, counts as unknown. */
const ANSWER_TIMEOUT_MS = 10_000

export interface HostBind extends Bind {
  readonly path: string
}

export interface NodePaths {
  readonly id: string
  readonly hostname: string
  /** Undefined if the node is down, runs an older release or has not answered. */
  readonly missing: readonly string[] | undefined
  readonly dockerVolumes?: readonly DockerVolumeJson[] | undefined
  readonly hasDockerSocket?: boolean | undefined
}

/** Resolves to the nodes that are not known to violate the constraints. */
export type PathSurvey = (query: {
  readonly path: readonly string[]
  readonly constraint: readonly string[]
  readonly volume?: readonly string[]
}) => Promise<readonly NodePaths[]>

export function pathSurvey(api: SwarmApi, timeoutMs = ANSWER_TIMEOUT_MS): PathSurvey {
  return async (query) => {
    const answers = (await api.nodes()).map(
      async ({ ID: id, Description }): Promise<NodePaths[]> => {
        const node = { id, hostname: Description.Hostname }
        const signal = AbortSignal.timeout(timeoutMs)
        try {
          const options = { parameters: { node: id }, query, signal }
          const answer = await api.client.request('GET /skein/nodes/{node}/paths', options)
          const {
            Missing: missing,
            DockerVolumes: dockerVolumes,
            HasDockerSocket: hasDockerSocket,
          } = answer
          return answer.MeetsConstraints
            ? [{ ...node, missing, dockerVolumes, hasDockerSocket }]
            : []
        } catch (error) {
          if (!signal.aborted && !(error instanceof ApiError)) throw error
          return [{ ...node, missing: undefined }]
        }
      },
    )
    return (await Promise.all(answers)).flat()
  }
}

interface PathNeeds {
  readonly required: readonly HostBind[]
  /** The paths that are created unless some node already has them. */
  readonly preferred: readonly HostBind[]
  readonly nodes: readonly NodePaths[]
}

function exclusion({ id }: NodePaths): string {
  return `node.id!=${id}`
}

function hostnames(nodes: readonly NodePaths[]): string {
  return nameList(nodes.map(({ hostname }) => hostname).toSorted())
}

/**
 * Excludes nodes when a path is first mounted, and keeps each exclusion until its node has the
 * paths. An outage therefore never changes the service.
 */
export function placeService(draft: StackDraft, service: string, needs: PathNeeds): void {
  const { required, preferred, nodes } = needs
  const deployed = draft.deployed(service)
  const found = preferred.filter(({ path }) =>
    nodes.some(({ missing }) => missing?.includes(path) === false),
  )
  const needed = [...required, ...found]
  const isMounted = ({ mount }: Bind): boolean =>
    deployed?.ContainerSpec.Mounts?.some(({ Source }) => Source === mount.source) === true
  const added = [...required.filter((bind) => !isMounted(bind)), ...found]
  // A service that has written to a path without an anchor must get its anchor on the same node.
  const writingIds = preferred.some(isMounted) ? draft.nodesRunning(service) : []
  const lacking = (binds: readonly HostBind[]): NodePaths[] =>
    nodes.filter(({ missing }) => binds.some(({ path }) => missing?.includes(path)))
  const unsuitable = lacking(added)
  const isScarce = unsuitable.length > 0 || found.length > 0
  const excluded = nodes.filter((node) => {
    if (nodes.some(({ id }) => writingIds.includes(id))) return !writingIds.includes(node.id)
    if (deployed?.Placement?.Constraints?.includes(exclusion(node)))
      return node.missing?.length !== 0
    return node.missing ? unsuitable.includes(node) : isScarce && !draft.isEverywhere(service)
  })
  const remaining = nodes.filter(
    (node) => !excluded.includes(node) && !lacking(needed).includes(node),
  )
  const homes = draft.swarm.volumes.filter(({ Services }) =>
    Services.includes(draft.fullName(service)),
  )
  const leavesData =
    !draft.isGlobal(service) &&
    unsuitable.some(({ id }) => homes.some(({ NodeID }) => NodeID === id))
  for (const bind of needed) {
    if (lacking([bind]).length === 0 || (remaining.length > 0 && !leavesData)) continue
    const result = leavesData
      ? `${service} cannot stay with its data`
      : `no node can run ${service}`
    draft.refuse(
      bind,
      `${bind.path} does not exist on ${hostnames(lacking([bind]))}, so ${result}; create it ` +
        'there, or use a relative path to send it from this computer',
    )
  }
  if (excluded.length === 0) return
  draft.constrain(service, excluded.map(exclusion).toSorted())
  const paths = nameList([...new Set(excluded.flatMap(({ missing = [] }) => missing))])
  const subject = paths || nameList(needed.map(({ path }) => path)) || 'Host paths'
  draft.notices.add(
    `${subject}: ${service} needs the files of another node, so it does not run on ${hostnames(excluded)}.`,
  )
}
