// Tests of daemons that are too long for CI: `on-demand/`, and every file that has a tagged test.
import { globSync, readFileSync } from 'node:fs'
import all from './ava.config.js'

/** CI leaves out a test whose title ends with this. */
export const LONG_TAG = ' (long)'

const tagged = globSync('cluster-tests/**/*.test.ts').filter((file) =>
  readFileSync(file, 'utf8').includes(LONG_TAG),
)

export default { ...all, files: ['cluster-tests/on-demand/*.test.ts', ...tagged], timeout: '900s' }
