/** Builds pieces of messages for users. */

/** Returns `1 task` or `2 tasks`. */
export function pluralise(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}

/** Returns `a, b and c`, or `a, b and 5 more` if there are more than `limit` names. */
export function nameList(names: readonly string[], limit = 3): string {
  const shown =
    names.length > limit
      ? [...names.slice(0, limit - 1), `${names.length - limit + 1} more`]
      : names
  return shown.length < 2 ? shown.join('') : `${shown.slice(0, -1).join(', ')} and ${shown.at(-1)}`
}

/** Quotes text as a single word for a POSIX shell, unless it is safe without quotes. */
export function shellWord(text: string): string {
  return /^[\w-][\w.,:/=@+-]*$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`
}

/**
 * Truncates text to at most `length` characters, ending with an ellipsis if anything was removed.
 */
export function truncate(text: string, length: number): string {
  if (text.length <= length) return text
  // Half of a surrogate pair would change when it is stored, and then never compare as equal.
  return `${text.slice(0, length - 1).replace(/[\ud800-\udbff]$/, '')}…`
}

/** Created on first use. `localeCompare` with options would create one for every comparison. */
let collator: Intl.Collator | undefined

/** Compares names in natural order, as Docker does: embedded numbers are compared by value. */
export function byName(a: string, b: string): number {
  collator ??= new Intl.Collator('en', { numeric: true })
  return collator.compare(a, b)
}
