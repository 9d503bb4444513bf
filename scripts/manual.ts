/** What `man` and administrators read, made from the commands that `skein --help` shows. */
import type { Command } from '../src/cli/parser/command.ts'
import { COMMANDS, GROUPS } from '../src/cli/commands.ts'
import { daemon } from '../src/cli/daemon.ts'
import { commandHelp } from '../src/cli/parser/help.ts'

interface Page {
  /** `service create` */
  readonly path: string
  readonly command: Command
}

/** All commands in order of their names. */
export async function allPages(): Promise<readonly Page[]> {
  const grouped = Object.entries(GROUPS).flatMap(([group, { entries }]) =>
    Object.entries(entries).map(([name, entry]) => [`${group} ${name}`, entry] as const),
  )
  const alone = Object.entries(COMMANDS).filter(([, entry]) => entry.isHidden !== true)
  const loaded = [...alone, ...grouped].map(async ([path, { load }]) => {
    return { path, command: await load() }
  })
  return (await Promise.all(loaded)).toSorted((a, b) => (a.path < b.path ? -1 : 1))
}

/** A page for `man`. @param overview what `skein --help` prints */
export function manPage(pages: readonly Page[], overview: string, version: string): string {
  const verbatim = (text: string): string => {
    const escaped = text.trimEnd().replaceAll('\\', '\\e').replaceAll('-', '\\-')
    return `.nf\n${escaped.replaceAll(/^(?=[.'])/gm, '\\&')}\n.fi\n`
  }
  const commands = pages.map(
    ({ path, command }) => `.SS skein ${path}\n${verbatim(commandHelp(`skein ${path}`, command))}`,
  )
  return [
    `.TH SKEIN 1 "" "Skein ${version}"\n.SH NAME\nskein \\- run containers on a group of machines\n`,
    `.SH DESCRIPTION\n${verbatim(overview)}.SH COMMANDS\n${commands.join('')}`,
    '.SH FILES\n/etc/default/skein: options of the daemon\n.br\n/var/lib/skein: its data\n',
  ].join('')
}

/** Options of the daemon as a file of variables, none of them set. */
export function settingsFile(): string {
  const options = daemon.flags.filter(({ name }) => name !== 'purge')
  const variables = options.map(
    ({ name, help }) => `# ${help}\n#SKEIN_${name.toUpperCase().replaceAll('-', '_')}=\n`,
  )
  return `# Options of the Skein daemon. After a change: systemctl restart skein\n\n${variables.join('\n')}`
}
