/** Builds the reference pages that are generated, from `--help` and from declarations. */
import { resolve } from 'node:path'
import { ACTION_FLAGS } from '../../src/cli/flags/daemon-actions.ts'
import { CliSession } from './cli-session.ts'
import { buildLabelsPage } from './labels-page.ts'
import { buildLimitsPage } from './limits-page.ts'
import { code, codeBlock, joinBlocks, notice, table } from './markdown.ts'
import { buildMetricsPage } from './metrics-page.ts'
import { buildProblemsPage } from './problems-page.ts'
import { buildRequirementsPage } from './requirements-page.ts'

export const ROOT = resolve(import.meta.dirname, '../..')

const NOTICE = notice('`--help`')

const DAEMON = 'skein daemon'

/** The text of each page, keyed by its path in the repository. */
export async function buildReferencePages(): Promise<Map<string, string>> {
  using cli = new CliSession(ROOT)
  const help = new Map([...(await cli.helpPages())].toSorted(([a], [b]) => (a < b ? -1 : 1)))
  const daemonHelp = help.get(DAEMON)
  if (daemonHelp === undefined) throw new Error(`"skein help commands" does not list "${DAEMON}"`)
  return new Map([
    ['docs/reference/cli.md', buildCliPage(help)],
    ['docs/reference/daemon.md', buildDaemonPage(daemonHelp)],
    ['docs/reference/labels.md', buildLabelsPage()],
    ['docs/reference/problems.md', buildProblemsPage(ROOT)],
    ['docs/reference/limits.md', buildLimitsPage(ROOT)],
    ['docs/reference/metrics.md', await buildMetricsPage(ROOT)],
    ['docs/reference/host-requirements.md', buildRequirementsPage()],
  ])
}

function buildCliPage(help: ReadonlyMap<string, string>): string {
  const topLevel = [...help.keys()].filter((command) => command.split(' ').length === 2)
  const links = topLevel.map(
    (command) => `[${command.split(' ')[1]}](#${command.replace(' ', '-')})`,
  )
  const sections = [...help].flatMap(([command, page]) => [
    `${command.split(' ').length > 2 ? '###' : '##'} ${command}`,
    command === DAEMON ? 'See the [daemon reference](daemon.md).' : codeBlock(page),
  ])
  return joinBlocks([
    '# CLI reference',
    NOTICE,
    'This page lists every `skein` command with its options. To see the same text in a terminal, run\n' +
      '`skein COMMAND --help`.',
    links.join(' ·\n'),
    ...sections,
  ])
}

function buildDaemonPage(page: string): string {
  const flags = page.match(/(?<=^(?: {2}-\w, | {6}))--[\w-]+/gm) ?? []
  const rows = flags
    .filter((flag) => !ACTION_FLAGS.some(({ name }) => flag === `--${name}`))
    .map((flag) => [code(flag), code(`SKEIN_${flag.slice(2).toUpperCase().replaceAll('-', '_')}`)])
  return joinBlocks([
    '# Daemon reference',
    NOTICE,
    '## Options',
    codeBlock(page),
    '## Environment variables',
    'You can also set these options with environment variables. A flag takes precedence over its\n' +
      'variable, and an empty variable is ignored. For an option that can be repeated, separate the\n' +
      'values with commas.',
    table(['Option', 'Variable'], rows),
  ])
}
