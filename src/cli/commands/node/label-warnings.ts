/** Warns about `skein.*` node labels that do not do what they seem to. */
import { findClosestLabel } from '../../../base/suggestions.ts'
import { FLOATING_LABEL } from '../../../store/specs/floating-label.ts'
import { CHECK_ADDRESSES_LABEL, LINK_LABEL } from '../../../store/specs/node-labels.ts'
import { MANAGER_LABEL, SITE_LABEL } from '../../../store/specs/node-labels.ts'
import type { Labels } from '../../../store/specs/spec.ts'
import type { CommandContext } from '../../parser/command.ts'
import { printWarnings } from '../print-warnings.ts'

const NODE_LABELS = [CHECK_ADDRESSES_LABEL, FLOATING_LABEL, LINK_LABEL, MANAGER_LABEL, SITE_LABEL]

export function warnAboutNodeLabels(context: CommandContext, labels: Labels): void {
  const Warnings = Object.entries(labels).flatMap(([name, value]) => warning(name, value) ?? [])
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
