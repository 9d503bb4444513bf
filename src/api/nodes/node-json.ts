/** A node as Docker shows it. Source: swarmkit `api/objects.proto`; `npm run compare`: 210. */
import { createPublicKey } from 'node:crypto'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { Node, NodeDescription } from '../../store/tables/nodes.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { LinkState, SwarmControl } from '../ports.ts'
import { PLUGINS } from '../system/plugins.ts'

/** What the reader of a node must know beyond the object. */
interface NodeViewer {
  readonly swarm: Pick<SwarmControl, 'status' | 'leaderId' | 'reachability' | 'linkState'>
  readonly cluster: Cluster | undefined
}

/** Port that a manager's address gets when none is known. */
const SWARM_PORT_DEFAULT = 2377

/** One element of `GET /nodes`. */
export function nodeJson(node: Node, viewer: NodeViewer): object {
  const link = viewer.swarm.linkState?.(node.id)
  const foreign = link?.foreignVersion
  const refuses = refusalOf(node.description.executor)
  const message = linkFault(link) ?? (node.status.message || (refuses ?? ''))
  return {
    ID: node.id,
    Version: { Index: versionOfSpec(node) },
    CreatedAt: node.meta.createdAt,
    UpdatedAt: node.meta.updatedAt,
    Spec: { ...node.spec, Labels: node.spec.Labels ?? {} },
    Description: descriptionJson(node.description, viewer.cluster),
    Status: {
      State: node.status.state,
      ...(message === '' ? {} : { Message: message }),
      ...(foreign === undefined ? {} : { ForeignVersion: foreign }),
      ...(refuses === undefined ? {} : { Refuses: refuses }),
      Addr: node.advertiseHost,
    },
    ...(isStillManager(node) ? { ManagerStatus: managerJson(node, viewer) } : {}),
  }
}

/** Why a node that lives has no link, or none that lasts, and what to do. */
export function linkFault({ foreignVersion, twins }: LinkState = {}): string | undefined {
  return foreignVersion === undefined ? twins && twinsText(twins) : foreignText(foreignVersion)
}

function twinsText(places: readonly string[]): string {
  const where = places.join(' and ')
  const cure = "Run 'skein swarm leave --force' on the copy, and let it join anew"
  return `is two machines, at ${where}: the disk of one is a copy. ${cure}`
}

function foreignText(version: number): string {
  return `speaks version ${version} of the mesh's protocol, which this node does not: install one release on both`
}

/** Which tasks a node does not take, why, and what to do; undefined when it takes all. */
export function refusalOf({
  name,
  needs,
  reason,
}: NodeDescription['executor']): string | undefined {
  if (needs === undefined) return name === 'none' ? `cannot run tasks: ${reason}` : undefined
  const takes =
    name === 'none'
      ? 'takes no tasks'
      : 'takes no new services, and runs those of before its upgrade as plain processes'
  return (
    `${takes}, as containers do not work there. Install crun and conmon and run the daemon as root, ` +
    `or allow weaker isolation: skein daemon --isolation ${needs}. Details: ${reason}`
  )
}

/** `host:port` at which a node's swarm port answers, as far as known. */
function swarmAddress(node: Node, swarm: Pick<SwarmControl, 'status'>): string {
  const known = swarm.status().remoteManagers.find((manager) => manager.nodeId === node.id)
  if (known !== undefined && known.address !== '') return known.address
  const port = node.addresses.map((address) => /\/tcp\/(\d+)/.exec(address)?.[1]).find(Boolean)
  const host = node.advertiseHost.includes(':') ? `[${node.advertiseHost}]` : node.advertiseHost
  return `${host}:${port ?? SWARM_PORT_DEFAULT}`
}

/** Docker's `TLSInfo` made of the cluster's root key: the docker CLI compares it between nodes. */
export function tlsInfoJson(cluster: Cluster | undefined): object {
  if (cluster === undefined) return {}
  const key = createPublicKey({
    format: 'jwk',
    key: {
      kty: 'OKP',
      crv: 'Ed25519',
      x: Buffer.from(cluster.rootPublicKey).toString('base64url'),
    },
  })
  return {
    TrustRoot: key.export({ type: 'spki', format: 'pem' }),
    CertIssuerSubject: CERTIFICATE_ISSUER.toString('base64'),
    CertIssuerPublicKey: key.export({ type: 'spki', format: 'der' }).toString('base64'),
  }
}

/** DER of the distinguished name `CN=skein-ca`. */
const CERTIFICATE_ISSUER = Buffer.concat([
  Buffer.from('30133111300f06035504031308', 'hex'),
  Buffer.from('skein-ca'),
])

function managerJson(node: Node, { swarm }: NodeViewer): object {
  const own = swarm.status().nodeId === node.id
  return {
    ...(swarm.leaderId() === node.id ? { Leader: true } : {}),
    Reachability: own ? 'reachable' : swarm.reachability(node.id),
    Addr: swarmAddress(node, swarm),
  }
}

function descriptionJson(description: NodeDescription, cluster: Cluster | undefined): object {
  return {
    Hostname: description.hostname,
    Platform: {
      Architecture: description.platform.architecture,
      OS: description.platform.os,
    },
    Resources: {
      NanoCPUs: description.resources.nanoCpus,
      MemoryBytes: description.resources.memoryBytes,
      ...genericJson(description.resources.generic),
    },
    Engine: {
      EngineVersion: description.engineVersion,
      Labels: { ...description.engineLabels, ...driverLabels(description) },
      Plugins: Object.entries(PLUGINS).flatMap(([Type, names]) => {
        return names.map((Name) => ({ Type, Name }))
      }),
    },
    TLSInfo: tlsInfoJson(cluster),
  }
}

/** Docker shows each piece with a name by itself, and nothing where there is nothing. */
export function genericJson(resources: readonly GenericResource[] = []): {
  readonly GenericResources?: readonly object[]
} {
  const GenericResources = resources.flatMap(({ kind, count, names }): readonly object[] => {
    if (names === undefined) return [{ DiscreteResourceSpec: { Kind: kind, Value: count } }]
    return names.map((name) => ({ NamedResourceSpec: { Kind: kind, Value: name } }))
  })
  return GenericResources.length === 0 ? {} : { GenericResources }
}

/** How the node runs tasks and balances, where Docker's clients show it: as engine labels. */
export function driverLabels(description: NodeDescription): Record<string, string> {
  return {
    'skein.executor': description.executor.name,
    'skein.executor.isolation': description.executor.isolation,
    'skein.executor.reason': description.executor.reason,
    'skein.balancer': description.balancer.name,
    'skein.balancer.reason': description.balancer.reason,
  }
}

/** A demoted node votes, and must not be switched off, until its certificate is gone. */
function isStillManager({ spec, certificate }: Node): boolean {
  return spec.Role === 'manager' || certificate !== undefined
}
