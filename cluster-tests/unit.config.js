// The unit tests that `npm test` runs: every file that is not named `*.integration.test.ts`. The
// files of a group share a process, in which their tests run one at a time.
import { globSync } from 'node:fs'
import all from '../ava.config.js'
import { writeGroups } from './runner/test-groups.ts'

const paths = globSync(all.files, { exclude: ['**/*.integration.test.ts', '**/node_modules'] })
const files = writeGroups(paths.toSorted(), 'build/test-groups')
const rank = (path) => files.findIndex((file) => path.endsWith(file))

export default { ...all, files, sortTestFiles: (a, b) => rank(a) - rank(b) }
