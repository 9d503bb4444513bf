/** Colours the states in tables on a terminal. */

/** Returns whether output may be coloured. Source: no-color.org, bixense.com/clicolors. */
export function supportsColour(
  environment: Readonly<Record<string, string | undefined>>,
  isTerminal: boolean,
): boolean {
  const { NO_COLOR: noColour = '', TERM: term = '' } = environment
  return isTerminal && noColour === '' && term !== 'dumb'
}

const COLOUR_CODES = { good: 32, bad: 31, busy: 33 } as const

const STATE_PATTERNS: readonly (readonly [keyof typeof COLOUR_CODES, RegExp])[] = [
  ['good', /^(?:running|ready|complete|active|leader|reachable|up|online|healthy|yes)\b/i],
  ['bad', /^(?:failed|rejected|down|offline|error|unreachable|unhealthy|dead|exited \([1-9]|")/i],
  [
    'busy',
    /^(?:new|pending|assigned|accepted|preparing|starting|pause|drain|unknown|created|at risk)/i,
  ],
  ['busy', /^(?:degraded|returning)\b/],
]

/** Colours text according to the state that it names. Other text is returned unchanged. */
export function colouriseState(text: string): string {
  const [, running, desired] = /^(\d+)\/(\d+)/.exec(text) ?? []
  const replicasTone = running === desired ? 'good' : Number(running) === 0 ? 'bad' : 'busy'
  const tone =
    running === undefined
      ? STATE_PATTERNS.find(([, pattern]) => pattern.test(text))?.[0]
      : replicasTone
  return tone === undefined ? text : colourise(text, tone)
}

export function colourise(text: string, tone: keyof typeof COLOUR_CODES): string {
  return `\u001B[${COLOUR_CODES[tone]}m${text}\u001B[0m`
}
