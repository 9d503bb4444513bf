/** Declares tests that boot guests. */
import { testUnless, type ConditionalTest } from '../../src/base/testing/needs.ts'
import type { GuestKind } from './guest-run.ts'
import { guestUnavailableReason } from './run-in-guest.ts'

/** Returns a serial test function that skips its tests if this kind of guest is unavailable. */
export function guestTest(tier: GuestKind): ConditionalTest['serial'] {
  const reason = guestUnavailableReason(tier)
  return testUnless(reason === undefined ? undefined : { need: tier, reason }).serial
}
