/**
 * Checks which SPIFFE identities the holder of a node's disk can obtain. The node's daemon is
 * stopped, and its data directory is opened as a swarm member in the test's own process.
 */
import { X509Certificate, generateKeyPairSync } from 'node:crypto'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { SpiffeBundleJson } from '../../src/features/spiffe/api-types.ts'
import { systemClock } from '../../src/base/clock.ts'
import { isSwarmError } from '../../src/base/errors.ts'
import type { SwarmMember } from '../../src/cluster/member.ts'
import { LiveNode } from '../../src/cluster/testing/live-swarm.ts'
import { AuthorityClient } from '../../src/features/spiffe/authority/authority-client.ts'
import { isIssuedBy } from '../../src/features/spiffe/trust-bundle.ts'
import { readAuthority } from '../../src/store/spiffe-authority.ts'
import { CONTENT } from '../../src/store/tables/secrets.ts'
import { IMAGE, type TaskJson, type TestSwarm } from './swarm.ts'

/** Creates a service with an identity on `daemon`, and returns its running task. */
export async function startIdentityService(
  swarm: TestSwarm,
  name: string,
  daemon: Daemon,
): Promise<TaskJson> {
  const manager = swarm.node(0)
  const flags = [
    '--label',
    'skein.identity=on',
    '--constraint',
    `node.hostname==${daemon.options.name}`,
  ]
  await skeinOk(manager, 'service', 'create', '--detach', '--name', name, ...flags, IMAGE)
  const filters = encodeURIComponent(JSON.stringify({ service: [name] }))
  return await until(`service ${name} to run`, async () => {
    const tasks = (await api(manager.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
    return tasks.find(({ Status }) => Status.State === 'running')
  })
}

/** Calls `use` with the node's membership, if it has one, and then starts its daemon again. */
export async function withMember<T>(
  daemon: Daemon,
  use: (member: SwarmMember) => Promise<T> | T,
): Promise<T | undefined> {
  const { name, listenAddress: address } = daemon.options
  const node = new LiveNode(name, { address, directory: daemon.dataDirectory })
  await daemon.kill('SIGTERM')
  await node.start()
  try {
    return node.swarm.member && (await use(node.swarm.member))
  } finally {
    await node.stop()
    await daemon.start()
  }
}

/** Returns the private keys of each root that the member can decrypt. */
export function readableRootKeys({ store, sealedSpecs }: SwarmMember): readonly Uint8Array[] {
  const { roots = [] } = readAuthority(store) ?? {}
  return roots.flatMap((root) => sealedSpecs.decryptSecret(root)[CONTENT] ?? [])
}

/** Asks the other managers for a task's certificate. Returns undefined if they refuse. */
export async function requestCertificate(
  { store, mesh, nodeId }: SwarmMember,
  taskId: string,
): Promise<X509Certificate | undefined> {
  const isManager = (id: string): boolean => store.get('nodes', id)?.spec.Role === 'manager'
  await until('a link to a manager', () =>
    Promise.resolve(mesh.peers().some((peer) => peer.link === 'up' && isManager(peer.nodeId))),
  )
  const request = mesh.request.bind(mesh)
  const client = new AuthorityClient({ store, mesh, request, clock: systemClock }, nodeId)
  const keys = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const publicKey = keys.publicKey.export({ type: 'spki', format: 'der' })
  try {
    return new X509Certificate((await client.x509({ taskId, publicKey })).certificate)
  } catch (error) {
    if (isSwarmError(error, 'PERMISSION_DENIED')) return undefined
    throw error
  }
}

/** Whether the node can sign identities itself, or is given a certificate for the task. */
export async function canObtainIdentity(daemon: Daemon, taskId: string): Promise<boolean> {
  const canObtain = await withMember(daemon, async (member) => {
    if (readableRootKeys(member).length > 0) return true
    return (await requestCertificate(member, taskId)) !== undefined
  })
  return canObtain === true
}

/** Whether a root in the manager's trust bundle has signed the certificate. */
export async function isInBundle(manager: Daemon, certificate: X509Certificate): Promise<boolean> {
  const { keys } = (await api(manager.socket, 'GET', '/skein/identity/bundle')) as SpiffeBundleJson
  const roots = keys.flatMap(({ x5c = [] }) => x5c)
  return roots.some((root) => isIssuedBy(certificate.raw, Buffer.from(root, 'base64')))
}
