// The tests next to the sources that are too slow for `npm test`, or cannot share a process.
import all from '../ava.config.js'

export default { ...all, files: ['{src,examples,scripts,bench}/**/*.integration.test.ts'] }
