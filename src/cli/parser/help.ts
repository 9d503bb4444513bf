/** Renders help texts in Docker's format. */
import { allFlags, type Command, type Flag } from './command.ts'
import { EVERYDAY_COMMANDS, inSections, type Summaries } from './help-sections.ts'

/** Maximum width of a help line. */
const WIDTH = 80

/** Default placeholder for a flag's value, by kind. */
const VALUE_NAMES: Readonly<Record<Flag['kind'], string>> = {
  boolean: '',
  string: 'string',
  list: 'list',
  uint: 'uint',
  decimal: 'decimal',
  bytes: 'bytes',
  duration: 'duration',
}

/** Renders the help of a command, as for `skein service rm --help`. */
export function commandHelp(path: string, command: Command): string {
  const options = optionsText(command)
  const section = options === '' ? '' : `\nOptions:\n${options}\n`
  const isLocal = command.needsNoDaemon === true && command.readsHostChoice !== true
  const note = isLocal
    ? '\nThis command acts on this machine, whichever daemon or context is selected.\n'
    : ''
  return `${usageLine(path, command)}\n\n${command.short}\n${note}${section}${examplesText(command)}`
}

/** Examples come last, where they stay on the screen however many options there are. */
function examplesText({ examples = [] }: Command): string {
  if (examples.length === 0) return ''
  const texts = examples.map(({ help, line }) =>
    `# ${help}\n${line}\n`.replaceAll(/^(?=.)/gm, '  '),
  )
  return `\nExamples:\n${texts.join('\n')}`
}

/** Renders a command's flags and their descriptions. */
function optionsText(command: Command): string {
  return flagLines(allFlags(command)).join('\n')
}

/** Renders the usage line, such as `Usage:  skein service rm SERVICE [SERVICE...]`. */
export function usageLine(path: string, command: Command): string {
  return `Usage:  ${`${path} ${command.usage}`.trimEnd()}`
}

/** Renders the first help screen. */
export function programHelp(program: Command, commands: Summaries): string {
  const everyday = new Map(
    EVERYDAY_COMMANDS.split(' ').map((name) => [name, commands.get(name) ?? '']),
  )
  return [
    `Usage:  skein [--context NAME | --host ADDRESS] COMMAND\n\n${program.short}\n`,
    listText('Common commands', everyday, nameWidth(everyday)),
    "To get started, run 'skein machine init USER@HOST', and then 'skein deploy'.\n" +
      "Run 'skein help commands' for all commands, or 'skein COMMAND --help' for one.\n" +
      "Run 'skein help labels' for backups, failover, schedules and other features.\n",
  ].join('\n')
}

/** Renders `skein help commands`. */
export function commandsHelp(program: Command, commands: Summaries, topics: Summaries): string {
  const width = nameWidth(commands)
  return [
    `Usage:  skein COMMAND\n\n${program.short}\n`,
    ...[...inSections(commands)].map(([heading, entries]) => listText(heading, entries, width)),
    listText('Help topics', topics, width),
    `Global options (before COMMAND):\n${optionsText(program)}\n`,
    `${helpHint('skein')}Run 'skein help TOPIC' to read a help topic.\n`,
  ].join('\n')
}

/** Renders the help of a group such as `skein service`. */
export function groupHelp(
  path: string,
  group: { readonly short: string; readonly entries: Summaries },
): string {
  return `Usage:  ${path} COMMAND\n\n${group.short}\n\n${commandList(path, group.entries)}`
}

/** Renders the commands below `path`, given their names and descriptions. */
export function commandList(path: string, entries: Summaries): string {
  return `${listText('Commands', entries, nameWidth(entries))}\n${helpHint(path)}`
}

/** Wraps a paragraph, and indents each of its lines by `columns`. */
export function indentedText(text: string, columns: number): string {
  return wrapText(text, WIDTH - columns)
    .map((line) => `${' '.repeat(columns)}${line}\n`)
    .join('')
}

function helpHint(path: string): string {
  return `Run '${path} COMMAND --help' for more information on a command.\n`
}

function nameWidth(entries: Summaries): number {
  return Math.max(...entries.keys().map((name) => name.length)) + 3
}

function listText(heading: string, entries: Summaries, width: number): string {
  const lines = [...entries].map(([name, short]) => `  ${name.padEnd(width)}${short}\n`)
  return `${heading}:\n${lines.join('')}`
}

function flagLines(flags: readonly Flag[]): string[] {
  const sorted = flags.toSorted((a, b) => (a.name < b.name ? -1 : 1))
  const labels = sorted.map((flag) => {
    const short = flag.short === undefined ? '    ' : `-${flag.short}, `
    return `  ${short}--${flag.name} ${flag.value ?? VALUE_NAMES[flag.kind]}`.trimEnd()
  })
  const width = Math.max(...labels.map((label) => label.length)) + 3
  return sorted.map((flag, index) => {
    const lines = wrapText(flag.help, WIDTH - width)
    return (labels[index] ?? '').padEnd(width) + lines.join(`\n${' '.repeat(width)}`)
  })
}

export function wrapText(text: string, width: number): string[] {
  const lines: string[] = []
  let line = ''
  for (const word of text.split(' ')) {
    if (line !== '' && line.length + 1 + word.length > width) {
      lines.push(line)
      line = word
    } else {
      line = line === '' ? word : `${line} ${word}`
    }
  }
  return [...lines, line]
}
