import test from 'ava'
import * as fc from 'fast-check'
import { matchEnds, wildcardPart, type PatternPart } from './wildcards.ts'

const SOURCES: Readonly<Record<string, string>> = { '*': '[^/]*', '?': '[^/]', '**/': '(?:.*/)?' }

function partOf(token: string): PatternPart {
  return token === '**/' ? { ...wildcardPart('*'), endsWith: '/' } : wildcardPart(token, '/')
}

test('a pattern matches the same prefixes as the equivalent regular expression', async (t) => {
  const pattern = fc.array(fc.constantFrom('a', 'b', '/', '*', '?', '**/'), { maxLength: 6 })
  const text = fc.array(fc.constantFrom('a', 'b', '/'), { maxLength: 10 })
  await fc.assert(
    fc.property(pattern, text, (tokens, characters) => {
      const oracle = new RegExp(`^${tokens.map((token) => SOURCES[token] ?? token).join('')}$`)
      const expected = [...characters.keys(), characters.length].filter((end) =>
        oracle.test(characters.slice(0, end).join('')),
      )
      t.deepEqual(matchEnds(tokens.map(partOf), characters), expected)
    }),
    { numRuns: 1_000 },
  )
})

test('many stars that almost match do not cause backtracking', (t) => {
  const parts = Array.from(`${'*a'.repeat(50)}b`, partOf)
  t.deepEqual(matchEnds(parts, Array.from('a'.repeat(1_000))), [])
})
