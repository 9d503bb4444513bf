/**
 * Looks for secrets in the files that are about to be packed. A bundle is signed but not encrypted,
 * and it travels on sticks that get lost. Findings never repeat the value.
 */

/** The endings of names that suggest a secret. */
const ENDINGS = [
  'password|passwd|passphrase|(?<![a-z])pass|[_.-]pwd|secret|token',
  '(?:api|secret|private|access|encryption|auth)[_.-]?key',
].join('|')

/** Matches the name and the value of such a setting, as in YAML, JSON, INI and env files. */
const SETTING = new RegExp(
  String.raw`(?<![\w.$/{-])([\w.-]{0,80}?(?:${ENDINGS}))["']?[ \t]*` +
    String.raw`(?:=(?!=)|:(?=[\s"']))[ \t]*["']?([^\s"',]*)`,
  'gi',
)

/** A password that follows its name after a space, as in the configs of Redis and msmtp. */
const DIRECTIVE = /^\s*(requirepass|masterauth|[\w-]{0,80}password)\s+["']?([^\s"'=:]\S*)\s*$/gi

/** The value of a command's option, in a line or a list: `--requirepass hunter2`. */
const OPTION = new RegExp(
  String.raw`--(?!no-|ask-)(requirepass|masterauth|[\w-]{0,80}?(?:${ENDINGS}))` +
    String.raw`["']?(?:, *| +)["']?([^\s"',\]-][^\s"',]*)`,
  'gi',
)

/** Other names that end in `key` are common, so they count only with a long value. */
const LONG_KEY = /\b(?!\w*PUB)([A-Z\d_]{1,80}_KEY)(?:=|: +)["']?([\w+/=:-]{20,})/g

/** A variable with a default, such as `${DB_PASSWORD:-hunter2}`. */
const DEFAULT = /\$\{(\w+):?-([^}]*)\}/g

const URL_PASSWORD = /:\/\/[^\s:/@]*:([^\s/@]+)@/g
const PRIVATE_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY/

/** Variables, templates, paths, addresses, YAML structure, switches and short numbers. */
const NOT_A_VALUE =
  /^(?:$|[$/{[#*&<%~]|\.\.?\/|!|\w+:\/\/|unix:|(?:true|false|yes|no|off|null|none|\d{1,3});?$)/i

/** Shorter values occur by chance. */
const KNOWN_BYTES_MIN = 8

/** Longer lines are cut, which bounds the time that the patterns take. */
const LINE_CHARACTERS_MAX = 10_000

export interface Finding {
  /** The file, and the line if there is one. */
  readonly location: string
  readonly problem: string
  /** The argument of `--not-secret` that dismisses the finding. */
  readonly subject: string
}

/** @param known the values of the stack's secrets on this machine, by the secret's key */
export function findClearText(
  name: string,
  content: { readonly bytes: Buffer; readonly text: string },
  known: ReadonlyMap<string, Buffer>,
): Finding[] {
  const copies = [...known]
    .filter(([, value]) => value.length >= KNOWN_BYTES_MIN && content.bytes.includes(value))
    .map(([key]) => ({ location: name, problem: `contains the secret ${key}`, subject: key }))
  const guesses = content.text.split('\n').flatMap((line, index) =>
    inspectLine(line.slice(0, LINE_CHARACTERS_MAX)).map(({ problem, subject = name }) => {
      return { location: `${name}:${index + 1}`, problem, subject }
    }),
  )
  return [...copies, ...guesses]
}

function inspectLine(line: string): { readonly problem: string; readonly subject?: string }[] {
  if (PRIVATE_KEY.test(line)) return [{ problem: 'contains a private key' }]
  const withDefaults = line.replaceAll(DEFAULT, '$2')
  if ([...withDefaults.matchAll(URL_PASSWORD)].some(([, value = '']) => !NOT_A_VALUE.test(value))) {
    return [{ problem: 'contains a URL with a password' }]
  }
  const defaults = [...line.matchAll(DEFAULT)].map(([, name, value]) => `${name}=${value}`)
  const names = [withDefaults, ...defaults]
    .flatMap((text) => [SETTING, DIRECTIVE, OPTION, LONG_KEY].map((form) => text.matchAll(form)))
    .flatMap((matches) => matches.toArray())
    .filter(([, , value = '']) => !NOT_A_VALUE.test(value))
    .map(([, name = '']) => name.replace(/^-+/, ''))
  return [...new Set(names)].map((name) => ({ problem: `${name} has a value`, subject: name }))
}
