/** "Did you mean" suggestions for mistyped words. */

/** Returns the closest of the valid words, or undefined if none is close enough. */
export function findClosest(word: string, validWords: Iterable<string>): string | undefined {
  const input = word.toLowerCase()
  const candidates = [...new Set(validWords)].filter((candidate) => candidate !== word)
  const prefixMatches = candidates.filter((candidate) => candidate.toLowerCase().startsWith(input))
  if (input.length > 1 && prefixMatches.length === 1) return prefixMatches[0]
  const maxDistance = Math.max(1, Math.floor(input.length / 3))
  const [best] = candidates
    .map((candidate) => ({ name: candidate, steps: editDistance(input, candidate.toLowerCase()) }))
    .filter(({ name: candidate, steps }) => steps <= maxDistance && steps < candidate.length)
    .toSorted((a, b) => a.steps - b.steps)
  return best?.name
}

/**
 * Returns a "Did you mean" line with a leading newline, or an empty string if there is no
 * suggestion.
 */
export function suggestionText(word: string, validWords: Iterable<string>, prefix = ''): string {
  const found = findClosest(word, validWords)
  return found === undefined ? '' : `\nDid you mean '${prefix}${found}'?`
}

/** Like {@link findClosest}, but ignores `skein.`, which would make unrelated labels look alike. */
export function findClosestLabel(label: string, validLabels: Iterable<string>): string | undefined {
  const prefix = 'skein.'
  const suffix = (name: string): string => name.slice(prefix.length)
  const found = findClosest(suffix(label), [...validLabels].map(suffix))
  return found === undefined ? undefined : `${prefix}${found}`
}

/**
 * Warns if a name is new, and differs only in case or spacing from one that is in use.
 * @param kind what the name stands for, such as `secret`
 */
export function lookalikeWarnings(kind: string, name: string, names: readonly string[]): string[] {
  const folded = fold(name)
  const other = names.includes(name) ? undefined : names.find((each) => fold(each) === folded)
  if (other === undefined) return []
  const [given, known] = [JSON.stringify(name), JSON.stringify(other)]
  return [`${kind} ${given} differs from ${known} only in case or spacing; did you mean ${known}?`]
}

function fold(name: string): string {
  return name.toLowerCase().replaceAll(/\s/g, '')
}

/** Edit distance, counting insertions, deletions, substitutions and swaps of adjacent letters. */
function editDistance(source: string, target: string): number {
  const rows: number[][] = [Array.from({ length: target.length + 1 }, (_, column) => column)]
  const at = (row: number, column: number): number => rows[row]?.[column] ?? Infinity
  for (let row = 1; row <= source.length; row++) {
    rows.push([row])
    for (let column = 1; column <= target.length; column++) {
      const isSame = source[row - 1] === target[column - 1]
      const isSwapped =
        source[row - 1] === target[column - 2] && source[row - 2] === target[column - 1]
      const steps = Math.min(
        at(row - 1, column) + 1,
        at(row, column - 1) + 1,
        at(row - 1, column - 1) + (isSame ? 0 : 1),
        isSwapped ? at(row - 2, column - 2) + 1 : Infinity,
      )
      rows[row]?.push(steps)
    }
  }
  return at(source.length, target.length)
}
