// Tests that start daemons on this machine, except those that are already run by `npm test`, by
// `npm run test:integration` or by another extended test.
import all from './ava.config.js'
import emulated from './emulated.config.js'
import fleet from './fleet.config.js'
import guests from './guests.config.js'
import mainJob from './main-job.config.js'
import { LONG_TAG } from './on-demand.config.js'
import short from './short.config.js'

const others = [
  ...guests.files,
  ...emulated.files,
  ...fleet.files,
  ...mainJob.files,
  ...short.files,
  'cluster-tests/platforms/**',
  'cluster-tests/software/software.test.ts',
]

export default {
  ...all,
  files: [...all.files, ...others.map((files) => `!${files}`)],
  // The tag is not always last: a missing prerequisite is appended to the title.
  match: [`!*${LONG_TAG}*`],
}
