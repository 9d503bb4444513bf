/** Parses `WWW-Authenticate`. Source: RFC 9110, section 11.6.1. */

export interface BearerChallenge {
  readonly type: 'bearer'
  /** The URL of the token server. */
  readonly realm: string
  readonly service: string
  readonly scopes: readonly string[]
}

export type Challenge = BearerChallenge | { readonly type: 'basic' }

/** A scheme, or a parameter with a quoted or unquoted value. */
const ITEM = /([^\s,="]+)(?:\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,]*)))?/g

/** Returns the best of the header's challenges: Bearer, then Basic. Other schemes are skipped. */
export function parseChallenge(header: string): Challenge | undefined {
  const challenges = splitChallenges(header)
  for (const { scheme, parameters } of challenges) {
    const realm = parameters.get('realm') ?? ''
    if (scheme !== 'bearer' || !URL.canParse(realm)) continue
    const scopes = parameters.get('scope')?.match(/\S+/g) ?? []
    return { type: 'bearer', realm, service: parameters.get('service') ?? '', scopes }
  }
  return challenges.some(({ scheme }) => scheme === 'basic') ? { type: 'basic' } : undefined
}

interface RawChallenge {
  readonly scheme: string
  readonly parameters: Map<string, string>
}

function splitChallenges(header: string): readonly RawChallenge[] {
  const challenges: RawChallenge[] = []
  for (const [, word = '', quoted, unquoted] of header.matchAll(ITEM)) {
    const name = word.toLowerCase()
    const value = quoted?.replaceAll(/\\(.)/g, '$1') ?? unquoted
    if (value === undefined) challenges.push({ scheme: name, parameters: new Map() })
    else challenges.at(-1)?.parameters.set(name, value)
  }
  return challenges
}
