/** Builds the reference of metrics from the collectors and their comments. */
import * as features from '../../src/daemon/features.ts'
import { EXPORTED_LABELS } from '../../src/features/metrics/collectors/container-labels.ts'
import { SUCCESS, loadCollectors } from '../../src/features/metrics/collectors/scraper.ts'
import type { Collector } from '../../src/monitoring/collector.ts'
import { code, codeBlock, contents, joinBlocks, notice, table } from './markdown.ts'
import { commentText, readSources } from './source-comments.ts'

const COMMENTED_COLLECTOR = /\/\*\*((?:(?!\*\/)[^])*)\*\/\nexport .*[cC]ollector\(\s*'(\w+)'/g

/** The heading of each collector, and therefore its anchor. */
const TITLES = new Map([
  ['containers', 'Containers'],
  ['machine', 'The machine'],
  ['filesystems', 'File systems'],
  ['daemon', 'The daemon'],
  ['membership', 'Membership'],
  ['problems', 'Problems and sites'],
  ['manager', 'The swarm'],
  ['raft', 'Raft'],
  ['links', 'Links'],
  ['images', 'Image transfers'],
  ['balancer', 'The load balancer'],
  ['network_policy', 'Network policy'],
  ['identities', 'Identities'],
])

const INTRODUCTION = `Every node exports these metrics in Prometheus's text format. Where cAdvisor, node_exporter or Docker has a name for a figure, Skein uses that name,
so most existing dashboards work without those programs. [Monitor a swarm](../guides/monitoring.md) shows how to collect them.

A node reports on itself and its own containers. Every manager also reports on the whole swarm, so aggregate those series with \`max\` instead of
\`sum\`. This query finds the services that are missing replicas:`

const EXAMPLE =
  'max by (service) (skein_service_replicas_desired - skein_service_replicas_running) > 0'

const CONTAINER_LABELS = `Each \`container_*\` series also has the labels \`id\`, \`name\` and \`image\`, and the following ones if it belongs to a service. Your own labels,
commands and environment variables are never exported.`

type Metrics = Collector<never>['metrics']

export async function buildMetricsPage(root: string): Promise<string> {
  const collectors = await loadCollectors(Object.values(features))
  const source = readSources(root, 'src/features/**/*metrics.ts').join('\n')
  const comments = new Map(
    source.matchAll(COMMENTED_COLLECTOR).map(([, text = '', name]) => [name, commentText(text)]),
  )
  const sections = collectors.map(({ name, metrics }) => {
    const title = TITLES.get(name)
    const comment = comments.get(name)
    if (title === undefined || comment === undefined) {
      throw new Error(`collector "${name}" needs a comment, and an entry in TITLES`)
    }
    return { title, blocks: [`## ${title}`, comment, ...sectionBody(name, metrics)] }
  })
  return joinBlocks([
    '# Metrics',
    notice('the declarations of the metrics'),
    INTRODUCTION,
    codeBlock(EXAMPLE, 'promql'),
    contents(sections.map(({ title }) => title)),
    ...sections.flatMap(({ blocks }) => blocks),
  ])
}

function sectionBody(collector: string, metrics: Metrics): readonly string[] {
  if (collector === 'daemon') {
    return [metricTable([...metrics, { ...SUCCESS, labelNames: ['collector'] }])]
  }
  if (collector !== 'containers') return [metricTable(metrics)]
  const labels = EXPORTED_LABELS.map((key) => `- \`container_label_${key.replaceAll('.', '_')}\``)
  return [metricTable(metrics), CONTAINER_LABELS, labels.join('\n')]
}

/** @throws if a metric has no help text */
export function metricTable(metrics: Metrics): string {
  const rows = metrics.map(({ name, type, labelNames, help }) => {
    if (help.trim() === '') throw new Error(`metric "${name}" needs a help text`)
    return [code(name), type, labelNames.map(code).join(', '), help]
  })
  return table(['Name', 'Type', 'Labels', 'Meaning'], rows)
}
