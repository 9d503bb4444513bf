/**
 * What may follow the words that stand on a command line: commands, flags, and names of what the
 * daemon has, as the usage of each command says which it takes.
 */
import type { Command, Flag } from './command.ts'
import { flagsOf } from './command.ts'
import { COMMANDS, GROUPS } from '../commands.ts'
import type { ApiClient } from '../client/connection.ts'
import { findEntry } from './entry.ts'
import type { Entry } from './entry.ts'
import { isKind, namesOf } from './object-names.ts'

/** A command line that is being typed. */
interface Typed {
  /** After `skein`, without what stands before the command; the last one is being typed. */
  readonly words: readonly string[]
  readonly client: ApiClient
  readonly contexts: readonly string[]
}

/** Shells whose scripts {@link completionScript} knows. */
export const SHELLS = ['bash', 'zsh', 'fish'] as const

/** Words that may stand in place of the last one. */
export async function candidates(typed: Typed): Promise<readonly string[]> {
  const last = typed.words.at(-1) ?? ''
  const found = new Set(await following(typed, last.startsWith('-')))
  return [...found].filter((one) => one.startsWith(last)).toSorted()
}

async function following(typed: Typed, isFlag: boolean): Promise<readonly string[]> {
  const { words } = typed
  const [first = '', second = ''] = words
  if (words.length <= 1) return [...shown(COMMANDS), ...Object.keys(GROUPS), 'help']
  const group = Object.hasOwn(GROUPS, first) ? GROUPS[first] : undefined
  if (group !== undefined && words.length === 2) return shown(group.entries)
  const entries = group?.entries ?? COMMANDS
  const name = group === undefined ? first : second
  const command = await findEntry(entries, name)?.load()
  if (command === undefined) return []
  if (isFlag) return flagsOf(command).map((flag) => `--${flag.name}`)
  const given = words.slice(group === undefined ? 1 : 2, -1)
  // What is to be made has a new name.
  const wanted = wantedBy(command, given, name === 'create' ? first : '')
  return namesFor(wanted, command, typed)
}

async function namesFor(
  wanted: string,
  { usage }: Command,
  { client, contexts }: Typed,
): Promise<readonly string[]> {
  if (wanted === 'context') return contexts
  if (!isKind(wanted)) return []
  const own = wanted === 'node' && usage.includes('self') ? ['self'] : []
  return [...own, ...(await namesOf(client, wanted))]
}

function shown(entries: Readonly<Record<string, Entry>>): string[] {
  return Object.keys(entries).filter((name) => entries[name]?.isHidden !== true)
}

/**
 * The kind of object that stands next: the value of a flag, or what the usage says.
 * @param made the kind that the command makes
 */
function wantedBy(command: Command, words: readonly string[], made: string): string {
  const flags = flagsOf(command)
  const flagOf = (word: string): Flag | undefined =>
    flags.find(({ name, short }) => word === `--${name}` || word === `-${short}`)
  const takesValue = (word: string): boolean => (flagOf(word)?.kind ?? 'boolean') !== 'boolean'
  const last = words.at(-1) ?? ''
  if (takesValue(last)) return (flagOf(last)?.name ?? '').replace(/-(?:add|rm)$/, '')
  const count = words.filter((word, index) => {
    return !word.startsWith('-') && !takesValue(words[index - 1] ?? '')
  }).length
  const places = command.usage.replace('[OPTIONS]', '').match(/[A-Z][\w|=-]*/g) ?? []
  const place = places[Math.min(count, places.length - 1)] ?? ''
  // `SERVICE|TASK`, `SERVICE=REPLICAS`, `SOURCE_IMAGE`
  const [kind = ''] = place.split(/[|=]/)
  const found = (/[^_]*$/.exec(kind)?.[0] ?? '').toLowerCase()
  return found === made ? '' : found
}

/** What a shell reads to complete the command lines of `skein`. */
export function completionScript(shell: (typeof SHELLS)[number]): string {
  return SCRIPTS[shell]
}

/**
 * Bash makes words of their own of `:` and `=`, and replaces only what stands behind the last of
 * them.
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
