/** Simulates a power cut after each API call that changes node-local state. */
import { testPowerCuts } from '../durability/acknowledged/cases.ts'

testPowerCuts()
