/**
 * Finds the values in a file of environment variables that their author may have meant differently.
 * Shells, systemd, Docker and dotenv libraries all read such files by rules of their own.
 */

type Quoting = 'none' | 'single' | 'double'
type Doubt = readonly [pattern: RegExp, appliesTo: readonly Quoting[], text: string]

const ANY: readonly Quoting[] = ['none', 'single', 'double']
const QUOTE = 'if that is intended, put the value in single quotes'

export const NOT_UTF8 =
  'has bytes that are not valid UTF-8, and each is read as U+FFFD; save the file as UTF-8'

/** The first match counts. The patterns see the value as it is written, without its quotes. */
const DOUBTS: readonly Doubt[] = [
  [/\uFFFD/, ANY, NOT_UTF8],
  [/\n/, ANY, 'continues on the next line; check its quotes'],
  [
    /(?![ \t])[\p{Cc}\p{Cf}\p{Z}]/u,
    ANY,
    'has an invisible character, such as a non-breaking space; type the value again',
  ],
  [/[\u0300-\u036F]/u, ANY, 'has a combining accent, so it differs from the same text when typed'],
  [/^#/, ['none'], `looks like a comment, but is used as the value; ${QUOTE}`],
  [
    /^[\u2018-\u201a\u201c-\u201e\u00ab\u00bb]/,
    ['none'],
    'begins with a typographic quote, which is kept; use straight quotes',
  ],
  [
    /(?<!\\)(?:\\\\)*(?:\$[\w{('"$@*#?!-]|`)|^%\w+%$/,
    ['none', 'double'],
    `looks like it has a variable or a command, but nothing is expanded; ${QUOTE}`,
  ],
  [
    /^<.*>$|\{\{.*\}\}/,
    ['none', 'double'],
    `looks like a placeholder, but is used as is; ${QUOTE}`,
  ],
  [/[\\"']/, ['none'], `has a quote or a backslash, which is part of the value; ${QUOTE}`],
  [/(?<!\\)(?:\\\\)*\\[nrt]/, ['double'], `has an escape sequence that is not expanded; ${QUOTE}`],
  [/[;,]$/, ['none'], `ends with a separator, which is part of the value; ${QUOTE}`],
  [/[ \t;]\w+=/, ['none'], `seems to include another assignment; ${QUOTE}`],
]

/** `written` is the text after the `=`. The result has no subject, and never quotes the value. */
export function doubtAbout(written: string): string | undefined {
  const [, single, double] = /^(?:'([^']*)'|"((?:[^"\\]|\\[^])*)")/.exec(written) ?? []
  const quoting = single !== undefined ? 'single' : double !== undefined ? 'double' : 'none'
  const value = single ?? double ?? written.replace(/[ \t]#.*/, '').replace(/[ \t]*\n$/, '')
  const [, , text] =
    DOUBTS.find(([pattern, appliesTo]) => appliesTo.includes(quoting) && pattern.test(value)) ?? []
  if (text !== undefined || quoting !== 'none' || !/^[^#]*[ \t]#[^\s#]/.test(written)) return text
  return 'is cut off at a # that is read as a comment; to keep it, put the value in single quotes'
}
