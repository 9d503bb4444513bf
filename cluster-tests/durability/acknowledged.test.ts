/**
 * Checks that acknowledged API calls survive a power cut. `on-demand/` covers the remaining calls.
 */
import { testPowerCuts } from './acknowledged/cases.ts'

testPowerCuts([
  'volume restore over old files',
  'container start with a restart policy',
  'container rm',
  'cp into the volume of a stopped container',
  'swarm leave',
  'the success of a job while the daemon is down',
])
