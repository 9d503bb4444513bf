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

/** The characters of most names, in the collator's order. */
const PLAIN_CHARACTERS = '_-:./0123456789abcdefghijklmnopqrstuvwxyz'
/** Matches any other character, or a number with a leading zero. */
const NEEDS_COLLATOR = /[^-_:./\da-z]|(?<!\d)0\d/

/** Compares names in natural order, as Docker does: embedded numbers are compared by value. */
export function byName(a: string, b: string): number {
  // Creating a collator would add a fifth to the run time of a command such as `service ls`.
  if (!NEEDS_COLLATOR.test(a) && !NEEDS_COLLATOR.test(b)) return byPlainName(a, b)
  collator ??= new Intl.Collator('en', { numeric: true })
  return collator.compare(a, b)
}

function byPlainName(a: string, b: string): number {
  let index = 0
  while (index < a.length && a[index] === b[index]) index += 1
  const [digitsA, digitsB] = [digitsAt(a, index), digitsAt(b, index)]
  const isInNumber = (digitsA > 0 && digitsB > 0) || digitsAt(a, index - 1) > 0
  if (isInNumber && digitsA !== digitsB) return digitsA - digitsB
  // The end of a name has the rank -1.
  return PLAIN_CHARACTERS.indexOf(a[index] ?? ' ') - PLAIN_CHARACTERS.indexOf(b[index] ?? ' ')
}

/** Counts the consecutive digits that start at `index`. */
function digitsAt(text: string, index: number): number {
  let end = index
  while (text.charAt(end) >= '0' && text.charAt(end) <= '9') end += 1
  return end - index
}
