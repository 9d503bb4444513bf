/**
 * Gives tasks SPIFFE identities.
 *
 * Managers sign them without needing a leader (`authority/`). Each node generates its own keys, and
 * gives each task a socket that identifies it (`workload/`). A task starts only once its
 * certificate is ready. After that, the node needs a manager only for renewals and tokens.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Agent } from '../../agent/agent.ts'
import type { BaseComponents } from '../../base/components.ts'
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'
import type { MemberTaskHook } from '../../daemon/member-hooks.ts'
import { Loopback } from '../../mesh/loopback.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { readAuthority } from '../../store/spiffe-authority.ts'
import type { Issuer } from './authority/issuer.ts'
import type { RotationComponents } from './authority/rotation.ts'
import { CLOCK_METHOD, JWT_METHOD, PROGRESS_METHOD, X509_METHOD } from './methods.ts'
import type { IdentityComponents } from './routes.ts'
import type { NodeIdentities } from './workload/node-identities.ts'
import type { CertificateSource } from './metrics.ts'

export const spiffe: Feature<IdentityComponents & CertificateSource> = {
  routes: [
    {
      areas: ['skein/identity'],
      load: async () => (await import('./routes.ts')).identityRoutes,
    },
  ],
  metrics: async () => (await import('./metrics.ts')).identityMetrics,
  open(node) {
    const hook = node.addTaskHook((...membership) => identityHook(node, ...membership))
    const certificates = () => hook()?.certificates()
    return {
      components: { certificates, laggingNodes: async () => (await hook()?.laggingNodes()) ?? [] },
      warnings: () => certificates()?.flatMap(({ problem }) => problem ?? []) ?? [],
      describeNode: () => hook()?.describe() ?? {},
    }
  },
}

type IdentityHook = MemberTaskHook &
  IdentityComponents &
  Pick<NodeIdentities, 'certificates' | 'describe'>

const loadProgress = () => import('./authority/rotation-progress.ts')

/** The authority starts with the hook, because the agent's first tasks may already need it. */
function identityHook(
  { base, options: { dataDirectory } }: FeatureNode,
  member: SwarmMember,
  running: AsyncDisposableStack,
  agent: () => Agent,
): IdentityHook {
  const { nodeId, store, mesh, proposer, keys, loops } = member
  let loaded: NodeIdentities | undefined
  const { request } = serveAuthority(base, member, () => loaded?.certificatesInUse() ?? [])
  const shared = { ...base, nodeId, store, mesh, proposer, keys, request }
  running.use(loops.add(rotationLoop(shared)))
  // The swarm's directory is deleted when the node leaves.
  const directory = join(dataDirectory, 'swarm', 'identities')
  const stopping = new AbortController()
  const identities = new Lazy(async () => {
    const { openIdentities } = await import('./workload/node-identities.ts')
    const components = { ...shared, agent: agent(), signal: stopping.signal }
    loaded = openIdentities(components, member, { dataDirectory, directory })
    return loaded
  })
  return {
    async complete(plan, { task }, signal, onWaiting) {
      if (!hasIdentity(task.spec)) return plan
      signal.throwIfAborted()
      return await (await identities.get()).provide(plan, { signal, onWaiting })
    },
    async resume() {
      const tasks = agent().tasks()
      const isUsed = tasks.some(({ spec }) => hasIdentity(spec)) || existsSync(directory)
      if (isUsed) await (await identities.get()).adopt()
    },
    async close() {
      stopping.abort(new SwarmError('SHUTTING_DOWN', 'identities: stopping'))
      await (await identities.peek())?.close()
    },
    certificates: () => loaded?.certificates() ?? [],
    describe: () => loaded?.describe() ?? {},
    laggingNodes: async () => await (await loadProgress()).laggingNodes(shared),
  }
}

function serveAuthority(
  { clock }: BaseComponents,
  member: SwarmMember,
  certificates: () => readonly Uint8Array[],
): Loopback {
  const { nodeId, store, mesh, sealedSpecs } = member
  const lazyIssuer = new Lazy(async () => {
    const { Issuer } = await import('./authority/issuer.ts')
    return new Issuer({ store, mesh, clock, sealedSpecs })
  })
  const issuer = (): Promise<Issuer> => {
    if (member.role === 'manager') return lazyIssuer.get()
    throw new SwarmError('NOT_MANAGER', 'identity: only managers sign identities')
  }
  const loopback = new Loopback(mesh, nodeId)
  loopback.handle(X509_METHOD, async (request, from) => (await issuer()).x509(request, from))
  loopback.handle(JWT_METHOD, async (request, from) => (await issuer()).jwt(request, from))
  loopback.handle(CLOCK_METHOD, () => clock.wallMs())
  loopback.handle(PROGRESS_METHOD, async ({ version }) =>
    (await loadProgress()).isUpToDate(store, version, certificates()),
  )
  return loopback
}

export function rotationLoop(components: RotationComponents): Loop {
  const { store } = components
  return {
    name: 'identity rotation',
    runsOn: 'leader',
    // An urgent rotation has to finish within seconds.
    backoff: { minMs: 100, maxMs: 1_000 },
    wakesOn: ({ table, after }) =>
      table === 'identityAuthority' ||
      (table === 'services' && hasIdentity(after?.spec.TaskTemplate)),
    isNeeded: () =>
      readAuthority(store) !== undefined ||
      store.list('services').some(({ spec }) => hasIdentity(spec.TaskTemplate)),
    async load({ signal }) {
      const { Rotation } = await import('./authority/rotation.ts')
      return new Rotation(components, signal)
    },
  }
}

function hasIdentity(spec: TaskSpec | undefined): boolean {
  return spec?.RunOptions?.identity !== undefined
}
