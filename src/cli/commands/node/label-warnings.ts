/** Warns about node labels that do not do what they seem to. */
import { findClosestLabel, lookalikeWarnings } from '../../../base/suggestions.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { placementTerms } from '../../../control/model/constraints.ts'
import { FLOATING_LABEL } from '../../../store/specs/floating-label.ts'
import { CHECK_ADDRESSES_LABEL, LINK_LABEL } from '../../../store/specs/node-labels.ts'
import { MANAGER_LABEL, SITE_LABEL } from '../../../store/specs/node-labels.ts'
import type { Labels } from '../../../store/specs/spec.ts'
import type { CommandContext } from '../../parser/command.ts'
import { printWarnings } from '../print-warnings.ts'

export const NODE_LABELS = [
  CHECK_ADDRESSES_LABEL,
  FLOATING_LABEL,
  LINK_LABEL,
  MANAGER_LABEL,
  SITE_LABEL,
]

/** @param change names the node that gets the labels, and the labels that it loses */
export async function warnAboutNodeLabels(
  context: CommandContext,
  labels: Labels,
  change?: { readonly node: string; readonly removed: readonly string[] },
): Promise<void> {
  if (Object.keys(labels).length === 0) return
  const api = new SwarmApi(context.client)
  const own = change && (await api.node(await api.resolveNodeReference(change.node)))
  const replaced = new Set([...Object.keys(labels), ...(change?.removed ?? [])])
  const [nodes, services] = await Promise.all([api.nodes(), api.services()])
  const existing = nodes.flatMap(({ ID, Spec }) =>
    Object.entries(Spec.Labels ?? {})
      .filter(([label]) => ID !== own?.ID || !replaced.has(label))
      .map(([label, value]) => ({ label, value })),
  )
  const terms = services.flatMap(({ Spec }) => placementTerms(Spec))
  const names = [...NODE_LABELS, ...[...existing, ...terms].flatMap(({ label }) => label ?? [])]
  const Warnings = Object.entries(labels).flatMap(([name, value]) => {
    // A constraint ignores the case of a value, but sites and spread preferences do not.
    const unmet = terms.filter((term) => term.value?.toLowerCase() !== value.toLowerCase())
    const values = [...existing, ...unmet].flatMap((use) => (use.label === name && use.value) || [])
    return (
      warning(name, value) ?? [
        ...lookalikeWarnings('node label', name, names),
        ...lookalikeWarnings(name === SITE_LABEL ? 'site' : `label ${name}: value`, value, values),
      ]
    )
  })
  printWarnings(context, { Warnings })
}

function warning(name: string, value: string): string | undefined {
  if (name === SITE_LABEL && value === '')
    return `node label ${name} has no value, which means no site; write ${name}=NAME`
  if (!name.startsWith('skein.') || NODE_LABELS.includes(name)) return undefined
  const meant = findClosestLabel(name, NODE_LABELS)
  const advice = meant === undefined ? 'see: skein help labels' : `did you mean ${meant}?`
  return `node label ${name} is unknown; ${advice}`
}
