/** Seeds every fast-check property with the test seed. ava loads this before each test file. */
import { configureGlobal } from 'fast-check'
import { TEST_SEED } from './seed.ts'

configureGlobal({ seed: TEST_SEED, includeErrorInReport: true })
