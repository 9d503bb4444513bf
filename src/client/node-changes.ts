/** The changes to nodes that both the CLI and the dashboard make. */
import { CommandError } from '../base/command-error.ts'
import type { NodeSpec } from '../store/specs/spec.ts'
import type { SwarmApi } from './swarm-api.ts'
import type { RevocationJson } from '../api/nodes/node-routes.ts'

interface NodeUpdate {
  readonly addedLabels?: readonly (readonly [key: string, value: string])[]
  readonly removedLabels?: readonly string[]
  readonly availability?: NodeSpec['Availability'] | undefined
  readonly role?: NodeSpec['Role'] | undefined
}

/** @throws CommandError, ApiError */
export async function updateNode(
  api: SwarmApi,
  reference: string,
  update: NodeUpdate,
): Promise<void> {
  const node = await api.node(await api.resolveNodeReference(reference))
  const labels = new Map([...Object.entries(node.Spec.Labels ?? {}), ...(update.addedLabels ?? [])])
  for (const key of update.removedLabels ?? []) {
    if (!labels.delete(key)) throw new CommandError(`key ${key} doesn't exist in node's labels`)
  }
  await api.updateNode(node, {
    ...node.Spec,
    Labels: Object.fromEntries(labels),
    Availability: update.availability ?? node.Spec.Availability,
    Role: update.role ?? node.Spec.Role,
  })
}

/** Promotes or demotes a node, and describes the result. @throws ApiError */
export async function setNodeRole(
  api: SwarmApi,
  reference: string,
  role: NodeSpec['Role'],
): Promise<string> {
  const node = await api.node(await api.resolveNodeReference(reference))
  if (node.Spec.Role === role) return `Node ${reference} is already a ${role}.`
  await api.updateNode(node, { ...node.Spec, Role: role })
  return role === 'manager'
    ? `Node ${reference} promoted to a manager in the swarm.`
    : `Manager ${reference} demoted in the swarm.`
}

/** Revokes a node, and describes what it had access to. @throws ApiError */
export async function revokeNode(
  { client }: SwarmApi,
  reference: string,
  { isForced }: { readonly isForced: boolean },
): Promise<string> {
  const options = { parameters: { id: reference }, query: isForced ? { force: '1' } : {} }
  const revocation = await client.request('POST /skein/nodes/{id}/revoke', options)
  const warnings = (revocation.Warnings ?? []).map((warning) => `WARNING: ${warning}`)
  return [revocationText(revocation), ...warnings].join('\n')
}

const IDENTITY_TEXTS = {
  rotated:
    "Rotated the identity authority, so the node's SPIFFE certificates and tokens are no longer " +
    'trusted. Give outside systems the new bundle: skein identity bundle',
  pending:
    "WARNING: the node's SPIFFE identities are still trusted, because the leader has not " +
    'finished rotating the authority. It continues by itself. To follow it: skein identity show',
} as const

function rotationText({ WasManager: wasManager, KeepsKeys: keepsKeys }: RevocationJson): string {
  if (keepsKeys !== true) {
    return `Replaced ${wasManager ? 'the root key, ' : ''}the data key and both join tokens.`
  }
  if (!wasManager) return 'Replaced both join tokens.'
  return (
    'Replaced both join tokens.\nWARNING: the node still has the root key, which cannot be replaced in the ' +
    'Skein 0.1.0 format. Upgrade all nodes, then run `skein swarm ca --rotate`.'
  )
}

function revocationText(revocation: RevocationJson): string {
  const {
    Name: name,
    Secrets: secrets = [],
    Webhooks: webhooks = [],
    Channels: channels = [],
    Services: services,
  } = revocation
  const lines = [
    `${name} was removed from the swarm. ${rotationText(revocation)}`,
    ...(revocation.Identities === undefined ? [] : [IDENTITY_TEXTS[revocation.Identities]]),
    ...(secrets.length === 0
      ? []
      : [`It had access to these secrets, which you should replace: ${secrets.join(', ')}`]),
    ...(webhooks.length === 0
      ? []
      : [
          `It had access to the URLs of these webhooks, which you should replace: ${webhooks.join(', ')}`,
        ]),
    ...channels.map(
      (channel) =>
        `It had access to the variables and credentials of channel ${channel}; replace them.`,
    ),
  ]
  if (services.length === 0)
    return [...lines, 'It had no access to service variables or credentials.'].join('\n')
  return [
    ...lines,
    'It had access to these variables and credentials. Change any that are secret:',
    ...services.map((service) => {
      const credentials = service.Registries.map((registry) => `credentials for ${registry}`)
      const passwords = (service.Volumes ?? []).map((volume) => `password for volume ${volume}`)
      return `  ${service.Name}: ${[...service.Variables, ...credentials, ...passwords].join(', ')}`
    }),
  ].join('\n')
}
