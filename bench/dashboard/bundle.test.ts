import test from 'ava'
import { defined } from '../../src/base/assert.ts'
import { buildBundle, isTerminal } from './bundle.ts'

const FIRST_LOAD_BYTES_MAX = 150_000

/** Matches the path of an asset, unless it is the argument of `import()`. */
const EAGER_REFERENCE = /(?<!import\(["'`])\/assets\/[\w.-]+/g

test('a first load is within the budget, and does not include the terminal', (t) => {
  const bundle = buildBundle()
  const fileAt = (path: string) => defined(bundle.get(path), path)
  const paths = new Set(['/'])
  for (const path of paths) {
    for (const [reference] of fileAt(path).text.matchAll(EAGER_REFERENCE)) paths.add(reference)
  }
  const files = [...paths].map(fileAt)
  const totalBytes = files.reduce((sum, { compressedBytes }) => sum + compressedBytes, 0)
  t.true(totalBytes <= FIRST_LOAD_BYTES_MAX, `${totalBytes} bytes in ${[...paths].join(', ')}`)
  t.true([...paths].some((path) => path.endsWith('.js')))
  t.false(files.some(isTerminal))
  t.true(bundle.values().some(isTerminal), 'the terminal is in a file that is loaded on demand')
})
