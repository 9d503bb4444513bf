import test from 'ava'
import { storableError } from './move-steps.ts'

test("the stored error of a copy does not name the volume's files", (t) => {
  const cause = "EPERM: operation not permitted, link '/proc/a' -> '/proc/private'"
  t.is(
    storableError(new Error(`cannot reproduce ./private on this node: ${cause}`)),
    'cannot reproduce <FILE> on this node: EPERM: operation not permitted, link <FILE>',
  )
})
