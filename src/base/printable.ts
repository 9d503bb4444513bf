/**
 * Makes untrusted text safe to print. Control characters, Unicode line separators and bidirectional
 * controls become JSON escapes. A JSON document, or a double-quoted YAML string, therefore has the
 * same value after it has been escaped.
 */

const UNPRINTABLE = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu
const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

/** Escapes text that must stay on one line, such as a table cell. */
export function printableLine(text: string): string {
  return text.replaceAll(UNPRINTABLE, escapeCharacter)
}

/** Escapes text, but keeps its tabs and line ends (LF and CRLF). */
export function printableText(text: string): string {
  return text.replaceAll(UNPRINTABLE, (character, offset: number) => {
    const isLayout = character === '\n' || character === '\t' || text.startsWith('\r\n', offset)
    return isLayout ? character : escapeCharacter(character)
  })
}

/** Copies JSON data, applying {@link printableLine} to every string and key. */
export function printableData<T>(data: T): T {
  if (typeof data === 'string') return printableLine(data) as T
  if (Array.isArray(data)) return data.map(printableData) as T
  if (typeof data !== 'object' || data === null) return data
  const entries = Object.entries(data as Record<string, unknown>)
  return Object.fromEntries(entries.map(printableData)) as T
}

/**
 * Indents a message's continuation lines, so that they cannot be mistaken for separate messages.
 */
export function indentedMessage(message: string): string {
  return message.trimEnd().replaceAll('\n', '\n  ')
}

function escapeCharacter(character: string): string {
  return SHORT_ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
}
