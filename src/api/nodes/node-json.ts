/**
 * Converts nodes to Docker's API format. Source: swarmkit `api/objects.proto`; `npm run compare`,
 * 210.
 */
import { usesAddedRuntime } from '../../store/tables/node-runtimes.ts'
import { remapLabels, runtimeLabels, runtimeRestriction } from './runtime-labels.ts'
import { createPublicKey } from 'node:crypto'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import { isStillManager, type Node, type NodeDescription } from '../../store/tables/nodes.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { LinkState, SwarmControl } from '../../cluster/interfaces.ts'
import { PLUGINS } from '../system/plugins.ts'
import type { ObjectJson } from '../object-json.ts'
import type { NodeSpec } from '../../store/specs/spec.ts'
import { isNodeUnknown, type Contact } from './lost-contact.ts'

export interface NodeJson extends ObjectJson {
  readonly Spec: NodeSpec
  readonly Description: ReturnType<typeof descriptionJson>
  readonly Status: NodeStatusJson
  readonly ManagerStatus?: ReturnType<typeof managerJson>
  /** Set if `Status.State` is `ready` only because there is no leader to mark the node as down. */
  readonly SkeinUnknown?: true
}

export type TlsInfoJson = Partial<
  Record<'TrustRoot' | `CertIssuer${'Subject' | 'PublicKey'}`, string>
>

type GenericJson =
  | { readonly DiscreteResourceSpec: { readonly Kind: string; readonly Value: number } }
  | { readonly NamedResourceSpec: { readonly Kind: string; readonly Value: string } }

/** The information needed to format a node, besides its record. */
interface NodeJsonContext {
  readonly swarm: Contact & Pick<SwarmControl, 'status' | 'leaderId' | 'linkState'>
  readonly cluster: Cluster | undefined
}

/** The port shown in a manager's address when the real one is unknown. */
const DEFAULT_SWARM_PORT = 2377

/** Builds one entry of `GET /nodes`. */
export function nodeJson(node: Node, context: NodeJsonContext): NodeJson {
  return {
    ID: node.id,
    Version: { Index: versionOfSpec(node) },
    CreatedAt: node.meta.createdAt,
    UpdatedAt: node.meta.updatedAt,
    Spec: { ...node.spec, Labels: node.spec.Labels ?? {} },
    Description: descriptionJson(node.description, context.cluster),
    Status: nodeStatusJson(node, context.swarm.linkState?.(node.id)),
    ...(isStillManager(node) ? { ManagerStatus: managerJson(node, context) } : {}),
    ...(isNodeUnknown(context.swarm, node) ? { SkeinUnknown: true } : {}),
  }
}

interface NodeStatusJson {
  readonly State: string
  readonly Message?: string
  readonly ForeignVersion?: number
  readonly Refuses?: string
  readonly Addr: string
}

export function nodeStatusJson(node: Node, link: LinkState | undefined): NodeStatusJson {
  const foreignVersion = link?.foreignVersion
  const restriction = taskRestriction(node.description)
  const message = linkProblem(link) ?? (node.status.message || (restriction ?? ''))
  return {
    State: node.status.state,
    ...(message === '' ? {} : { Message: message }),
    ...(foreignVersion === undefined ? {} : { ForeignVersion: foreignVersion }),
    ...(restriction === undefined ? {} : { Refuses: restriction }),
    Addr: node.advertiseHost,
  }
}

/** Explains why a live node has no link, or no stable one, and what to do about it. */
export function linkProblem({ foreignVersion, duplicateAddresses }: LinkState = {}):
  | string
  | undefined {
  return foreignVersion === undefined
    ? duplicateAddresses && duplicateIdentityText(duplicateAddresses)
    : protocolMismatchText(foreignVersion)
}

function duplicateIdentityText(addresses: readonly string[]): string {
  const where = addresses.join(' and ')
  const advice = "Run 'skein swarm leave --force' on the copy, then join it again"
  return `runs on two machines, at ${where}: one has a copy of the other's disk. ${advice}`
}

function protocolMismatchText(version: number): string {
  return `uses mesh protocol version ${version}, which this node does not support: install the same release on both`
}

/** Explains which tasks a node rejects, why, and what to do. Undefined if it accepts all tasks. */
export function taskRestriction(description: NodeDescription): string | undefined {
  const builtin = usesAddedRuntime({}, description) ? undefined : description.executor
  return (builtin && builtinRestriction(builtin)) ?? runtimeRestriction(description)
}

function builtinRestriction({
  name,
  needs,
  reason,
}: NodeDescription['executor']): string | undefined {
  if (needs === undefined) return name === 'none' ? `cannot run tasks: ${reason}` : undefined
  const summary =
    name === 'none'
      ? 'accepts no tasks'
      : 'accepts no new services, and runs those from before its upgrade as plain processes'
  return (
    `${summary}, because it cannot run containers. Install crun and conmon and run the daemon as root, ` +
    `or allow weaker isolation: skein daemon --isolation ${needs}. Details: ${reason}`
  )
}

/** Returns the best known `host:port` of a node's swarm port. */
function swarmAddress(node: Node, swarm: Pick<SwarmControl, 'status'>): string {
  const remoteManager = swarm.status().remoteManagers.find((manager) => manager.nodeId === node.id)
  if (remoteManager !== undefined && remoteManager.address !== '') return remoteManager.address
  const port = node.addresses.map((address) => /\/tcp\/(\d+)/.exec(address)?.[1]).find(Boolean)
  const host = node.advertiseHost.includes(':') ? `[${node.advertiseHost}]` : node.advertiseHost
  return `${host}:${port ?? DEFAULT_SWARM_PORT}`
}

/**
 * Builds Docker's `TLSInfo` from the cluster's root key. The docker CLI compares it across nodes.
 */
export function tlsInfoJson(cluster: Cluster | undefined): TlsInfoJson {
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

function managerJson(node: Node, { swarm }: NodeJsonContext) {
  const isSelf = swarm.status().nodeId === node.id
  return {
    ...(swarm.leaderId() === node.id ? { Leader: true } : {}),
    Reachability: isSelf ? 'reachable' : swarm.reachability(node.id),
    Addr: swarmAddress(node, swarm),
  }
}

function descriptionJson(description: NodeDescription, cluster: Cluster | undefined) {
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

/** Like Docker, lists each named resource separately and omits the field if there are none. */
export function genericJson(resources: readonly GenericResource[] = []): {
  readonly GenericResources?: readonly GenericJson[]
} {
  const GenericResources = resources.flatMap(({ kind, count, names }): readonly GenericJson[] => {
    if (names === undefined) return [{ DiscreteResourceSpec: { Kind: kind, Value: count } }]
    return names.map((name) => ({ NamedResourceSpec: { Kind: kind, Value: name } }))
  })
  return GenericResources.length === 0 ? {} : { GenericResources }
}

/** Exposes the node's executor and balancer as engine labels, which Docker's clients display. */
export function driverLabels(description: NodeDescription): Record<string, string> {
  return {
    'skein.executor': description.executor.name,
    'skein.executor.isolation': description.executor.isolation,
    'skein.executor.reason': description.executor.reason,
    ...runtimeLabels(description),
    ...remapLabels(description),
    'skein.balancer': description.balancer.name,
    'skein.balancer.reason': description.balancer.reason,
  }
}
