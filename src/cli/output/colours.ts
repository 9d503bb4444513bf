/** Colours of states in tables on a terminal. */

/** Whether text may have colours. Source: no-color.org, bixense.com/clicolors. */
export function mayColour(
  environment: Readonly<Record<string, string | undefined>>,
  isTerminal: boolean,
): boolean {
  const { NO_COLOR: refused = '', TERM: kind = '' } = environment
  return isTerminal && refused === '' && kind !== 'dumb'
}

const CODES = { good: 32, bad: 31, busy: 33 } as const

const WORDS: readonly (readonly [keyof typeof CODES, RegExp])[] = [
  ['good', /^(?:running|ready|complete|active|leader|reachable|up|healthy|yes)\b/i],
  ['bad', /^(?:failed|rejected|down|error|unreachable|unhealthy|dead|exited \([1-9]|")/i],
  [
    'busy',
    /^(?:new|pending|assigned|accepted|preparing|starting|pause|drain|unknown|created|at risk)/i,
  ],
]

/** The text in the colour of the state that it names; as it is when it names none. */
export function coloured(text: string): string {
  const [, running, wanted] = /^(\d+)\/(\d+)/.exec(text) ?? []
  const replicas = running === wanted ? 'good' : Number(running) === 0 ? 'bad' : 'busy'
  const tone = running === undefined ? WORDS.find(([, words]) => words.test(text))?.[0] : replicas
  return tone === undefined ? text : `\u001B[${CODES[tone]}m${text}\u001B[0m`
}
