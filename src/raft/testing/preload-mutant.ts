/**
 * `scripts/raft-families.ts` preloads this module (`node --import`) into each test process. It
 * installs the mutant named by `RAFT_MISTAKE` before any of `src/raft` is loaded.
 */
import { defined } from '../base/assert.ts'
import { installMutant } from './sim/mutants/mutation-loader.ts'
import { findAnyMutant } from './families.ts'

const name = process.env['RAFT_MISTAKE']
if (name !== undefined) installMutant(defined(findAnyMutant(name), `the mutant "${name}"`))
