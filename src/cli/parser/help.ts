/** Renders help texts in Docker's format. */
import { allFlags, type Command, type Flag } from './command.ts'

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
  return `\nExamples:\n${examples.map(({ help, line }) => `  # ${help}\n  ${line}\n`).join('\n')}`
}

/** Renders a command's flags and their descriptions. */
export function optionsText(command: Command): string {
  return flagLines(allFlags(command)).join('\n')
}

/** Renders the usage line, such as `Usage:  skein service rm SERVICE [SERVICE...]`. */
export function usageLine(path: string, command: Command): string {
  return `Usage:  ${`${path} ${command.usage}`.trimEnd()}`
}

/** Renders the help of `skein` or of a group such as `skein service`. */
export function groupHelp(
  path: string,
  group: { readonly short: string; readonly entries: ReadonlyMap<string, string> },
): string {
  return `Usage:  ${path} COMMAND\n\n${group.short}\n\n${commandList(path, group.entries)}`
}

/** Renders the commands below `path`, given their names and descriptions. */
export function commandList(path: string, entries: ReadonlyMap<string, string>): string {
  const width = Math.max(...[...entries.keys()].map((name) => name.length)) + 3
  const lines = [...entries].map(([name, short]) => `  ${name.padEnd(width)}${short}`)
  return (
    `Commands:\n${lines.join('\n')}\n\n` +
    `Run '${path} COMMAND --help' for more information on a command.\n`
  )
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

function wrapText(text: string, width: number): string[] {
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
