/** The node labels that Skein itself interprets. */
import { isIP } from 'node:net'
import type { NodeSpec } from './spec.ts'

/**
 * The value `metered` means that traffic to and from the node costs money, so idle traffic is
 * reduced.
 */
export const LINK_LABEL = 'skein.link'
const METERED = 'metered'
/**
 * Names the node's site; the value is arbitrary. Metered workers at the same site share one link.
 */
export const SITE_LABEL = 'skein.site'
/** The value `candidate` lets the leader promote the node (`manager-target.ts`). */
export const MANAGER_LABEL = 'skein.manager'
export const CANDIDATE = 'candidate'
/** A node label with the IP addresses that prove to a standby that it is on its network. */
export const CHECK_ADDRESSES_LABEL = 'skein.standby.check-addresses'

interface Labelled {
  readonly spec: NodeSpec
}

/** A node that a user demotes stops being a candidate, or the leader would promote it again. */
export function demotedSpec(spec: NodeSpec): NodeSpec {
  const { [MANAGER_LABEL]: value, ...Labels } = spec.Labels ?? {}
  return { ...spec, Role: 'worker', ...(value === CANDIDATE && { Labels }) }
}

/** Whether traffic to and from `node` costs money. */
export function isMetered({ spec }: Labelled): boolean {
  return spec.Labels?.[LINK_LABEL] === METERED
}

/** The name of a node's site, or '' if the node has none or is unknown. */
export function siteOf(node: Labelled | undefined): string {
  return node?.spec.Labels?.[SITE_LABEL] ?? ''
}

/** A task that is bound to a site still belongs to it after its node has been relabelled. */
export function siteOfTask(task: { readonly site?: string }, node: Labelled | undefined): string {
  return task.site ?? siteOf(node)
}

type NodeLabels = Readonly<Record<string, string>>

/**
 * Returns the problem with new labels, or undefined if they are valid or unchanged from `before`.
 */
export function nodeLabelProblem(
  labels: NodeLabels = {},
  before: NodeLabels = {},
): string | undefined {
  const addresses = labels[CHECK_ADDRESSES_LABEL]
  const isInvalid = addresses?.split(',').some((address) => isIP(address.trim()) === 0)
  if (isInvalid && addresses !== before[CHECK_ADDRESSES_LABEL])
    return `label ${CHECK_ADDRESSES_LABEL} "${addresses}" is not a list of IP addresses separated by commas`
  for (const [name, only] of Object.entries({
    [LINK_LABEL]: METERED,
    [MANAGER_LABEL]: CANDIDATE,
  })) {
    const value = labels[name] ?? only
    if (value !== only && value !== before[name]) return `label ${name} "${value}" is not "${only}"`
  }
  return undefined
}
