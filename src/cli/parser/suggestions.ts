/** "Did you mean": the known word that is nearest to a mistyped one. */

/** The word that was probably meant; undefined: none is near. */
function nearest(word: string, known: Iterable<string>): string | undefined {
  const typed = word.toLowerCase()
  const candidates = [...new Set(known)].filter((one) => one !== word)
  const beginsSo = candidates.filter((one) => one.toLowerCase().startsWith(typed))
  if (typed.length > 1 && beginsSo.length === 1) return beginsSo[0]
  const farthest = Math.max(1, Math.floor(typed.length / 3))
  const [best] = candidates
    .map((one) => ({ one, steps: distance(typed, one.toLowerCase()) }))
    .filter(({ one, steps }) => steps <= farthest && steps < one.length)
    .toSorted((a, b) => a.steps - b.steps)
  return best?.one
}

/** A line that asks for the nearest word, on a line of its own; empty when none is near. */
export function meantText(word: string, known: Iterable<string>, before = ''): string {
  const found = nearest(word, known)
  return found === undefined ? '' : `\nDid you mean '${before}${found}'?`
}

/** How many letters to add, take away, change or swap with their neighbour. */
function distance(one: string, other: string): number {
  const rows: number[][] = [Array.from({ length: other.length + 1 }, (_, column) => column)]
  const at = (row: number, column: number): number => rows[row]?.[column] ?? Infinity
  for (let row = 1; row <= one.length; row++) {
    rows.push([row])
    for (let column = 1; column <= other.length; column++) {
      const isSame = one[row - 1] === other[column - 1]
      const isSwapped = one[row - 1] === other[column - 2] && one[row - 2] === other[column - 1]
      const steps = Math.min(
        at(row - 1, column) + 1,
        at(row, column - 1) + 1,
        at(row - 1, column - 1) + (isSame ? 0 : 1),
        isSwapped ? at(row - 2, column - 2) + 1 : Infinity,
      )
      rows[row]?.push(steps)
    }
  }
  return at(one.length, other.length)
}
