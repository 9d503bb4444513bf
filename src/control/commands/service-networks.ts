/** Checks the networks that a service attaches to. */
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { isRemapped, remapConflict } from '../../store/specs/user-namespace.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { INGRESS_NETWORK, customIngress } from '../allocator/ingress.ts'
import { resolveAttachments, usesHostOrNone } from '../allocator/networks.ts'
import { serviceError } from '../model/messages.ts'

/** @throws INVALID_ARGUMENT, NOT_FOUND */
export function assertValidNetworks(store: StoreView, spec: ServiceSpec): void {
  const requested = spec.TaskTemplate.Networks ?? spec.Networks ?? []
  const { id, spec: { Name: name } = { Name: INGRESS_NETWORK } } = customIngress(store) ?? {}
  if (requested.some(({ Target: target }) => target === name || target === id)) {
    throw invalidArgument(`Service cannot be explicitly attached to the ingress network "${name}"`)
  }
  const attachments = resolveAttachments(store, spec)
  if (typeof attachments === 'string') {
    const code = attachments.endsWith('not found') ? 'NOT_FOUND' : 'INVALID_ARGUMENT'
    throw new SwarmError(code, attachments)
  }
  if (usesHostOrNone(attachments)) assertNothingPublished(spec, attachments[0]?.networkId ?? '')
  const task = spec.TaskTemplate
  const options = {
    ...task.RunOptions,
    isOnHostNetwork: isOnHostNetwork({ networks: attachments }),
  }
  const conflict = isRemapped(task) ? remapConflict(task, options) : undefined
  if (conflict !== undefined) throw serviceError(spec, conflict)
}

/**
 * Rejects published ports on the `host` and `none` networks. A task on `host` listens on the node's
 * ports directly, so it may only publish a host-mode port under the same number. A task on `none`
 * has no ports.
 */
function assertNothingPublished(spec: ServiceSpec, networkId: string): void {
  for (const port of spec.EndpointSpec?.Ports ?? []) {
    const isSameHostPort = port.PublishMode === 'host' && port.PublishedPort === port.TargetPort
    if (networkId === 'host' && isSameHostPort) continue
    const reason = {
      host: "replicas listen on their node's ports directly",
      none: 'replicas cannot be reached',
    }[networkId]
    const problem = `port ${port.TargetPort} cannot be published`
    throw serviceError(spec, `${problem}: on network ${networkId} ${reason}`)
  }
}
