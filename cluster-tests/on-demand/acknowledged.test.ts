/** Every API call that changes node-local state, each followed by a power cut. */
import { testPowerCuts } from '../durability/acknowledged/cases.ts'

testPowerCuts()
