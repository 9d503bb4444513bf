/** Generates the manual page from the CLI's command definitions. */
import type { Command } from '../src/cli/parser/command.ts'
import { COMMANDS, GROUPS, groupNamed } from '../src/cli/commands.ts'
import { commandHelp } from '../src/cli/parser/help.ts'
import { labelsHelp } from '../src/cli/parser/labels-help.ts'

interface Page {
  /** For example, `service create`. */
  readonly path: string
  readonly command: Command
}

/** Returns all commands, sorted by name. */
export async function allPages(): Promise<readonly Page[]> {
  const grouped = Object.keys({ ...GROUPS, ...COMMANDS }).flatMap((group) =>
    Object.entries(groupNamed(group)?.entries ?? {}).map(
      ([name, entry]) => [`${group} ${name}`, entry] as const,
    ),
  )
  const topLevel = Object.entries(COMMANDS).filter(([, entry]) => entry.isHidden !== true)
  const loaded = [...topLevel, ...grouped].map(async ([path, { load }]) => {
    return { path, command: await load() }
  })
  return (await Promise.all(loaded)).toSorted((a, b) => (a.path < b.path ? -1 : 1))
}

/**
 * Renders the manual page in roff format.
 * @param overview the output of `skein help commands`
 */
export function manPage(pages: readonly Page[], overview: string, version: string): string {
  const verbatim = (text: string): string => {
    const escaped = text.trimEnd().replaceAll('\\', '\\e').replaceAll('-', '\\-')
    return `.nf\n${escaped.replaceAll(/^(?=[.'])/gm, '\\&')}\n.fi\n`
  }
  const commands = pages.map(
    ({ path, command }) => `.SS skein ${path}\n${verbatim(commandHelp(`skein ${path}`, command))}`,
  )
  return [
    `.TH SKEIN 1 "" "Skein ${version}"\n.SH NAME\nskein \\- container orchestrator for unattended machines\n`,
    `.SH DESCRIPTION\n${verbatim(overview)}.SH COMMANDS\n${commands.join('')}`,
    `.SH LABELS\n${verbatim(labelsHelp())}`,
    '.SH FILES\n/etc/default/skein: daemon options\n.br\n/var/lib/skein: daemon data directory\n',
  ].join('')
}
