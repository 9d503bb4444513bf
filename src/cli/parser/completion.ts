/**
 * Shell completion for commands, flags and object names. A command's usage line determines which
 * kind of object each argument takes.
 */
import { allFlags, type Command, type Flag } from './command.ts'
import { COMMANDS, GROUPS, groupNamed } from '../commands.ts'
import type { ApiClient } from '../../client/connection.ts'
import { findEntry, type Entry, type Group } from './entry.ts'
import { HELP_TOPICS } from './help-topics.ts'
import { isKind, listNames } from './object-names.ts'

/** A partially typed command line. */
interface CompletionRequest {
  /** The words after `skein` and any global flags. The last one is being completed. */
  readonly words: readonly string[]
  readonly client: ApiClient
  readonly contexts: readonly string[]
}

/** The shells that {@link completionScript} supports. */
export const SHELLS = ['bash', 'zsh', 'fish'] as const

/** Returns the completions for the last word. */
export async function findCompletions(request: CompletionRequest): Promise<readonly string[]> {
  const last = request.words.at(-1) ?? ''
  const found = new Set(await allCandidates(request, last.startsWith('-')))
  return [...found].filter((word) => word.startsWith(last)).toSorted()
}

async function allCandidates(
  request: CompletionRequest,
  isFlag: boolean,
): Promise<readonly string[]> {
  const { words } = request
  const [first = '', second = ''] = words
  if (words.length <= 1) return [...visibleNames(COMMANDS), ...Object.keys(GROUPS), 'help']
  if (first === 'help') return helpCandidates(words.slice(1))
  const group = typedGroup(first, second)
  if (group !== undefined && words.length === 2) return visibleNames(group.entries)
  const entries = group?.entries ?? COMMANDS
  const name = group === undefined ? first : second
  const command = await findEntry(entries, name)?.load()
  if (command === undefined) return []
  if (isFlag) return allFlags(command).map((flag) => `--${flag.name}`)
  const preceding = words.slice(group === undefined ? 1 : 2, -1)
  // `create` takes a new name, so existing objects of that kind are not suggested.
  const expected = expectedKind(command, preceding, name === 'create' ? first : '')
  return namesFor(expected, command, request)
}

/** @param words the words after `help` */
function helpCandidates([first = '', ...rest]: readonly string[]): readonly string[] {
  if (rest.length === 0) {
    return [...visibleNames(COMMANDS), ...Object.keys(GROUPS), ...HELP_TOPICS.keys()]
  }
  return rest.length === 1 ? visibleNames(groupNamed(first)?.entries ?? {}) : []
}

/** In `skein ui --port`, the first word is a command, although it also has subcommands. */
function typedGroup(first: string, second: string): Group | undefined {
  return Object.hasOwn(COMMANDS, first) && second.startsWith('-') ? undefined : groupNamed(first)
}

async function namesFor(
  expected: string,
  { usage }: Command,
  { client, contexts }: CompletionRequest,
): Promise<readonly string[]> {
  if (expected === 'context') return contexts
  if (!isKind(expected)) return []
  const selfAlias = expected === 'node' && usage.includes('self') ? ['self'] : []
  return [...selfAlias, ...(await listNames(client, expected))]
}

function visibleNames(entries: Readonly<Record<string, Entry>>): string[] {
  return Object.keys(entries).filter((name) => entries[name]?.isHidden !== true)
}

/**
 * Returns the kind of object that the next word names, based on the preceding flag or the usage
 * line.
 * @param createdKind the kind of object that the command creates
 */
function expectedKind(command: Command, words: readonly string[], createdKind: string): string {
  const flags = allFlags(command)
  const findFlag = (word: string): Flag | undefined =>
    flags.find(({ name, short }) => word === `--${name}` || word === `-${short}`)
  const takesValue = (word: string): boolean => (findFlag(word)?.kind ?? 'boolean') !== 'boolean'
  const last = words.at(-1) ?? ''
  if (takesValue(last)) return (findFlag(last)?.name ?? '').replace(/-(?:add|rm)$/, '')
  const count = words.filter((word, index) => {
    return !word.startsWith('-') && !takesValue(words[index - 1] ?? '')
  }).length
  const placeholders = command.usage.replace('[OPTIONS]', '').match(/[A-Z][\w|=-]*/g) ?? []
  const placeholder = placeholders[Math.min(count, placeholders.length - 1)] ?? ''
  // Placeholders look like `SERVICE|TASK`, `SERVICE=REPLICAS` or `SOURCE_IMAGE`.
  const [kind = ''] = placeholder.split(/[|=]/)
  const found = (/[^_]*$/.exec(kind)?.[0] ?? '').toLowerCase()
  return found === createdKind ? '' : found
}

/** Returns the script that enables completion in a shell. */
export function completionScript(shell: (typeof SHELLS)[number]): string {
  return SCRIPTS[shell]
}

/**
 * The completion script for each shell. The Bash script rejoins words, because Bash splits them at
 * `:` and `=` and replaces only the text after the last separator.
 */
const SCRIPTS = {
  bash: `_skein() {
  local IFS=$'\\n' word= part before=
  local -a words=()
  for part in "\${COMP_WORDS[@]:1:COMP_CWORD}"; do
    if [[ $part == [:=]* || $before == *[:=] ]] && ((\${#words[@]})); then
      words[\${#words[@]} - 1]+=$part
    else
      words+=("$part")
    fi
    before=$part
  done
  ((\${#words[@]})) && word=\${words[\${#words[@]} - 1]}
  COMPREPLY=($(skein __complete -- "\${words[@]}" 2>/dev/null))
  part=\${word%"\${word##*[:=]}"}
  COMPREPLY=("\${COMPREPLY[@]#"$part"}")
}
complete -o default -F _skein skein
`,
  zsh: `#compdef skein
_skein() {
  local -a found
  found=(\${(f)"$(skein __complete -- "\${(@)words[2,CURRENT]}" 2>/dev/null)"})
  compadd -- $found || _files
}
if [ "$funcstack[1]" = _skein ]; then _skein "$@"; else compdef _skein skein; fi
`,
  fish: `function __skein_words
  skein __complete -- (commandline -opc)[2..] (commandline -ct) 2>/dev/null
end
complete -c skein -a '(__skein_words)'
`,
} as const
