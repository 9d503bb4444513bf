/** Extracts the PromQL queries from the rules and the dashboard, for their tests. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'

interface RuleFile {
  readonly groups: readonly {
    readonly rules: readonly { readonly alert: string; readonly expr: string }[]
  }[]
}

interface Dashboard {
  readonly panels: readonly { readonly targets?: readonly { readonly expr: string }[] }[]
  readonly templating: { readonly list: readonly { readonly query: string }[] }
}

export function readExample(name: string): string {
  return readFileSync(join(import.meta.dirname, name), 'utf8')
}

export function alertRules(): RuleFile['groups'][number]['rules'] {
  return (parse(readExample('alerts.yml')) as RuleFile).groups.flatMap(({ rules }) => rules)
}

/** Returns the queries of all panels and variables, as Grafana sends them if "All" is selected. */
export function dashboardQueries(): readonly string[] {
  const { panels, templating } = JSON.parse(readExample('dashboard.json')) as Dashboard
  const ofPanels = panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr))
  const ofVariables = templating.list.flatMap(({ query }) => {
    const [, selector, label] = /^label_values\((.+), (\w+)\)$/.exec(query) ?? []
    return selector === undefined ? [] : [selector.replace(/}$/, `, ${label}!=""}`)]
  })
  return [...ofPanels, ...ofVariables].map((query) => query.replaceAll(/\$(?:node|service)/g, '.+'))
}

/** Returns the names of Skein's metrics that the rules and the dashboard use. */
export function usedMetrics(): readonly string[] {
  const names = [...alertRules().map(({ expr }) => expr), ...dashboardQueries()].flatMap(
    (query) =>
      // Outside label matchers and label lists, a word with an underscore is a function or a metric.
      query.replaceAll(/\{.*?\}|\b(?:by|on) \(.*?\)/g, ' ').match(/\b\w+_\w+\b(?!\()/g) ?? [],
  )
  return [...new Set(names)]
}
