/**
 * Matches patterns with wildcards. A regular expression would backtrack, and could take years for a
 * dozen stars. This follows all alternatives together, so each part scans the input at most once.
 */

export interface PatternPart {
  readonly accepts: (character: string) => boolean
  /** If set, the part matches any number of characters instead of one. */
  readonly repeats?: boolean
  /** If set, a repeating part that matches anything must end with this character. */
  readonly endsWith?: string
}

/** Translates `*`, `?` or a literal character. No wildcard matches `separator`. */
export function wildcardPart(token: string, separator?: string): PatternPart {
  if (token !== '*' && token !== '?') return literalPart(token)
  return { accepts: (character) => character !== separator, repeats: token === '*' }
}

export function literalPart(literal: string): PatternPart {
  return { accepts: (character) => character === literal }
}

/** Returns the offsets at which a match from one of `starts` can end. Both ascend. */
export function matchEnds(
  parts: readonly PatternPart[],
  characters: readonly string[],
  starts: readonly number[] = [0],
): readonly number[] {
  let offsets = starts
  for (const part of parts) {
    if (offsets.length === 0) break
    offsets =
      part.repeats === true
        ? afterRepetition(part, characters, offsets)
        : offsets.filter((at) => accepts(part, characters[at])).map((at) => at + 1)
  }
  return offsets
}

function afterRepetition(
  part: PatternPart,
  characters: readonly string[],
  starts: readonly number[],
): number[] {
  const ends: number[] = []
  let next = 0
  for (let start = starts[0]; start !== undefined; start = starts[next]) {
    let at = start
    do {
      const isStart = starts[next] === at
      if (isStart) next += 1
      if (isStart || part.endsWith === undefined || characters[at - 1] === part.endsWith)
        ends.push(at)
    } while (accepts(part, characters[at++]))
  }
  return ends
}

function accepts(part: PatternPart, character: string | undefined): boolean {
  return character !== undefined && part.accepts(character)
}
