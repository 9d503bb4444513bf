/** Seeds every fast-check property with the test seed. ava loads this before each test file. */
import { configureGlobal, defaultReporter, installGlobalPlugin } from 'fast-check'
import { TEST_SEED } from './seed.ts'

configureGlobal({ seed: TEST_SEED })
installGlobalPlugin(defaultReporter({ includeErrorInReport: true }))
