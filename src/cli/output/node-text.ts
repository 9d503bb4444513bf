/**
 * The output of `node inspect --pretty`. It follows Docker's layout, with extra lines that name the
 * node's executor and load balancer and explain why each was chosen. The daemon reports this
 * information in engine labels such as `skein.executor`.
 */
import { capitalize, memoryText } from './human.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'

/** Column at which values begin. */
const VALUE_COLUMN = 24

export function nodeText(node: NodeJson): string {
  const { Description: description, Spec: spec, Status: status } = node
  return [
    field('ID', node.ID),
    ...labelLines('Labels', spec.Labels ?? {}),
    field('Hostname', description.Hostname),
    field('Joined at', node.CreatedAt),
    'Status:',
    field(' State', node.SkeinUnknown ? 'Unknown (was ready)' : capitalize(status.State)),
    ...(status.Message === undefined ? [] : [field(' Message', status.Message)]),
    field(' Availability', capitalize(spec.Availability)),
    field(' Address', status.Addr),
    ...managerLines(node),
    'Platform:',
    field(' Operating System', description.Platform.OS),
    field(' Architecture', description.Platform.Architecture),
    'Resources:',
    field(' CPUs', String(description.Resources.NanoCPUs / 1e9)),
    field(' Memory', memoryText(description.Resources.MemoryBytes)),
    field('Engine Version', description.Engine.EngineVersion),
    ...driverLines(description.Engine.Labels),
  ]
    .map((line) => `${line}\n`)
    .join('')
}

function managerLines({ ManagerStatus: manager }: NodeJson): string[] {
  if (manager === undefined) return []
  return [
    'Manager Status:',
    field(' Address', manager.Addr),
    field(' Raft Status', capitalize(manager.Reachability)),
    field(' Leader', manager.Leader === true ? 'Yes' : 'No'),
  ]
}

function driverLines(labels: Readonly<Record<string, string>>): string[] {
  const isolation = labels['skein.executor.isolation']
  const otherLabels = Object.entries(labels).filter(([name]) => !name.startsWith('skein.'))
  return [
    field('Executor', `${labels['skein.executor'] ?? 'unknown'} (${isolation ?? 'unknown'})`),
    field(' Reason', labels['skein.executor.reason'] ?? ''),
    ...runtimeLines(labels),
    ...remapLines(labels),
    ...confidentialLines(labels),
    field('Balancer', labels['skein.balancer'] ?? 'unknown'),
    field(' Reason', labels['skein.balancer.reason'] ?? ''),
    ...labelLines('Engine Labels', Object.fromEntries(otherLabels)),
  ]
}

function remapLines(labels: Readonly<Record<string, string>>): string[] {
  const problem = labels['skein.userns.problem']
  if (problem !== undefined) return [field('User Namespaces', `unavailable: ${problem}`)]
  return labels['skein.userns.default'] === 'remap' ? [field('User Namespaces', 'by default')] : []
}

function confidentialLines(labels: Readonly<Record<string, string>>): string[] {
  const names = ['sev-snp', 'tdx'].filter((name) => labels[`skein.${name}`] === 'true')
  return names.length === 0 ? [] : [field('Confidential VMs', names.join(', ').toUpperCase())]
}

function runtimeLines(labels: Readonly<Record<string, string>>): string[] {
  const names = labels['skein.runtimes']
  if (names === undefined) return []
  const prefix = 'skein.runtimes.problem.'
  const problems = Object.entries(labels).filter(([label]) => label.startsWith(prefix))
  return [
    field('Runtimes', names.replaceAll(',', ', ')),
    field(' Default', labels['skein.runtimes.default'] ?? ''),
    ...problems.map(([label, text]) => field(' Problem', `${label.slice(prefix.length)}: ${text}`)),
  ]
}

/** Formats labels under a heading. Returns no lines if there are no labels. */
export function labelLines(name: string, labels: Readonly<Record<string, string>>): string[] {
  const lines = Object.entries(labels).map(([label, value]) => ` - ${label}=${value}`)
  return lines.length === 0 ? [] : [`${name}:`, ...lines]
}

/** Formats a name and a value, aligned to the value column. */
export function field(name: string, value: string): string {
  return `${`${name}:`.padEnd(VALUE_COLUMN)}${value}`
}
