/** The last start-up step: the registry endpoint and the Docker-compatible API. */
import type { ApiComponents } from '../../api/components.ts'
import type { LogReader } from '../../logs/interfaces.ts'
import { startRegistryServer, type RegistryServer } from '../../api/registry/registry-server.ts'
import { ContainerApiServer, createApiServer } from '../../api/server.ts'
import {
  SwarmError,
  errorText,
  isSwarmError,
  preconditionError,
  systemErrorCode,
} from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { AllContainers, taskContainers } from '../../containers/all-containers.ts'
import { NodeContainerInspector } from '../../containers/container-inspector.ts'
import { NodeContainerOperations } from '../../containers/container-operations.ts'
import { ContainerRelay } from '../../containers/container-relay.ts'
import { NodeVolumeFiles } from '../../containers/volume-archives.ts'
import { describeProxies } from '../../image/registry/transport/proxy.ts'
import { isSlowPathNote } from '../../network/plane/desired-peers.ts'
import { LazyStacks } from '../../stack/lazy-stacks.ts'
import { createCallerIdentifier, grantSocketAccess } from '../../http/socket-callers.ts'
import { createLocalCallers } from '../../node/local-callers.ts'
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import { linkDockerSocket } from '../../setup/system/docker-socket.ts'
import { DOCKER_SOCKET } from '../../base/socket-paths.ts'
import { nodeDescriber, type RunningNode } from './swarm.ts'
import type { Startup } from './startup.ts'
import { guardMemory } from './memory.ts'
import { openSurvey } from './survey.ts'
import { openUsage } from './usage.ts'
import type { OpenFeature } from '../feature.ts'
import { hasLostContact } from '../../api/nodes/lost-contact.ts'
import { standbyView } from '../../api/standbys/standby-view.ts'

type DaemonApi = ApiComponents & { readonly stacks: LazyStacks }

/** Starts serving registry clients, requests relayed by managers, and the API socket. */
export async function openApi(
  startup: Startup,
  node: RunningNode,
  api: DaemonApi,
  features: readonly Partial<OpenFeature>[],
): Promise<void> {
  const { options, base, started, refs } = startup
  const { host, engine, relayListener } = node
  const callers = createCallerIdentifier(host.native, options.socketPath)
  const registryEndpoint = await openRegistry(api, options, node)
  if (registryEndpoint !== undefined) started.use(registryEndpoint)

  started.use(api.stacks)
  const components = { ...api, callers, registryEndpoint }
  refs.containerServer.set(started.use(new ContainerApiServer(components)))
  // The listener is registered after its server and is therefore disposed of first, which resets
  // relayed requests before the server closes.
  started.use(relayListener)

  const server = started.use(
    await createApiServer(components, { ...options, keeper: host.keeper }).catch(blameSocket),
  )
  for (const { onListening } of features) await onListening?.((caller) => server.connect(caller))
  if (callers !== undefined) await grantSocketAccess(options.socketPath)
  if (options.dockerSocket === true) await openDockerSocket(base.log, options)
  engine.apiSocket.onListening()
}

function blameSocket(error: unknown): never {
  if (!isSwarmError(error) && systemErrorCode(error) === undefined) throw error
  throw preconditionError(`${errorText(error)}; choose another path with --socket`)
}

async function openRegistry(
  components: ApiComponents,
  { registryListen, socketPath }: DaemonOptions,
  { host, engine }: RunningNode,
): Promise<RegistryServer | undefined> {
  if (registryListen === undefined) return undefined
  const { endpoint } = engine.images
  const localCallers = createLocalCallers(host.native, socketPath)
  return await startRegistryServer({ ...components, endpoint, localCallers }, registryListen)
}

async function openDockerSocket(log: Logger, { socketPath }: DaemonOptions): Promise<void> {
  const path = DOCKER_SOCKET
  const reason = await linkDockerSocket(socketPath)
  if (reason === undefined) log.info({ path }, 'linked the Docker socket to this node')
  else log.warn({ path, reason }, 'could not link the Docker socket to this node')
}

export function buildApiComponents(
  startup: Startup,
  node: RunningNode,
  features: ApiComponents['features'],
): DaemonApi {
  const { options, base } = startup
  const { host, engine, swarm } = node
  const { images, volumes, localNetworks } = engine
  const networkProblems = (): readonly string[] => [
    ...new Set([
      ...(swarm.attachment?.networkProblems() ?? []),
      ...localNetworks.problems(),
      ...host.kernel.problems,
    ]),
  ]
  const containerComponents = buildContainerComponents(startup, node, features)
  guardMemory(startup, engine, containerComponents.containers)
  return {
    features,
    ...base,
    ...containerComponents,
    usage: openUsage(startup, node, containerComponents),
    survey: openSurvey(startup, node),
    stacks: new LazyStacks(base),
    keeper: host.keeperStatus,
    swarm,
    images,
    volumes,
    registries: images,
    imageCommands: images.commands,
    dataDirectory: options.dataDirectory,
    socketPath: options.socketPath,
    describe: nodeDescriber(startup, host, engine),
    logs: { read: (...request) => memberLogs(node).read(...request) },
    refusals: { record: (refusal) => swarm.attachment?.refusals.record(refusal) },
    context: () => swarm.member?.context,
    observed: () => swarm.attachment?.observed,
    onCommit: (listener) => swarm.onCommit(listener),
    settings: {
      imageRates: (options.imageRates ?? []).map(({ text }) => text),
      registryMirrors: options.registryMirrors ?? [],
      insecureRegistries: options.insecureRegistries ?? [],
      proxies: describeProxies(process.env),
      isOffline: options.offline === true,
      warnings: options.warnings ?? [],
    },
    pullPolicy: images.pullPolicy,
    localNetworks,
    networkProblems,
    networkFaults: () => networkProblems().filter((problem) => !isSlowPathNote(problem)),
    confirm: async (signal) => await swarm.attachment?.confirmations.collect(signal),
    overlayPathTo: (nodeId) => swarm.attachment?.overlayPathTo(nodeId),
    stopTask: async (...request) => await swarm.attachment?.agent.stopContainer(...request),
  }
}

/** The components behind the container routes, which serve tasks and standalone containers. */
function buildContainerComponents(
  { options, base }: Startup,
  { engine, swarm }: RunningNode,
  features: ApiComponents['features'],
): Pick<
  ApiComponents,
  'containers' | 'lifecycle' | 'remoteContainers' | 'operations' | 'inspector' | 'volumeFiles'
> {
  const { runtimes, images, volumes, pauses, standaloneContainers } = engine
  const containers = new AllContainers([
    taskContainers(() => swarm.attachment?.agent.tasks() ?? []),
    () => standaloneContainers.list(),
  ])
  const operations = new NodeContainerOperations(
    { ...base, runtimes, images, pauses, containers, lifecycle: standaloneContainers },
    options.dataDirectory,
  )
  return {
    containers,
    lifecycle: standaloneContainers,
    remoteContainers: new ContainerRelay({
      context: () => swarm.member?.context,
      observed: () => swarm.attachment?.observed,
      hasLostContact: (nodeId) => hasLostContact(swarm, nodeId),
      mesh: () => swarm.member?.mesh,
      shown: (task) => standbyView({ features }).shown(task),
      isManager: () => swarm.status().controlAvailable,
    }),
    operations,
    inspector: new NodeContainerInspector(
      {
        runtimes,
        taskContext: (task) => swarm.attachment?.agent.taskContext(task),
        subnet: () => swarm.member?.store.get('nodes', swarm.member.nodeId)?.subnet,
      },
      options.dataDirectory,
    ),
    volumeFiles: new NodeVolumeFiles(
      { volumes, containers, operations, diskSpace: engine.diskSpace },
      options.dataDirectory,
    ),
  }
}

function memberLogs({ swarm }: RunningNode): LogReader {
  if (swarm.attachment !== undefined) return swarm.attachment.logs
  throw new SwarmError('NOT_SWARM_MEMBER', 'logs: this node is not part of a swarm')
}
