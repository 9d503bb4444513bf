/** Lists the CLI's commands, aliases and flags, as `--help` shows them. */
import type { CliSession } from '../../scripts/docs/cli-session.ts'

/** Help pages do not list aliases, so each of these names is tried in every command group. */
const ALIASES = ['list', 'remove', 'up', 'down', 'cp', 'create', 'inspect']

const FLAG_LINE = /^(?: {2}(-\w), | {6})(--[\w-]+)( \S)?/gm

/** Lists entries such as `skein ps`, `skein ps --filter VALUE` and `skein ps -f = --filter`. */
export async function listCommands(cli: CliSession): Promise<string[]> {
  const pages = await cli.helpPages()
  const names = [...pages.keys()].map((command) => command.split(' '))
  const groups = new Set(names.flatMap(([, group, member]) => (group && member ? [group] : [])))
  for (const group of groups) {
    for (const alias of ALIASES) {
      const { code, stdout } = await cli.run([group, alias, '--help'])
      if (code === 0) pages.set(`skein ${group} ${alias}`, stdout)
    }
  }
  return [...pages].flatMap(([command, page]) => [command, ...listFlags(command, page)])
}

function listFlags(command: string, page: string): string[] {
  return [...page.matchAll(FLAG_LINE)].flatMap(([, short, long, value]) => [
    `${command} ${long}${value === undefined ? '' : ' VALUE'}`,
    ...(short === undefined ? [] : [`${command} ${short} = ${long}`]),
  ])
}
