/** All cases in the order in which they run. The last one kills a host. */
import type { Case } from '../ipvs/case.ts'
import { CHANGE_CASES } from './change-cases.ts'
import { FAULT_CASES } from './fault-cases.ts'
import { IPV6_CASES } from './ipv6-cases.ts'
import { BALANCING_CASES } from './spread-cases.ts'

export const DAEMON_CASES: readonly Case[] = [
  ...BALANCING_CASES,
  ...IPV6_CASES,
  ...CHANGE_CASES,
  ...FAULT_CASES,
]
