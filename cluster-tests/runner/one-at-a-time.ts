/**
 * Makes the tests of this process run one at a time.
 * ava's `serial` option would also run the processes one at a time, which uses only one core.
 */
import test from 'ava'

let queue: Promise<void> = Promise.resolve()
let startNext = (): void => {}

test.serial.beforeEach(async () => {
  const previous = queue
  const finished = Promise.withResolvers<void>()
  queue = finished.promise
  await previous
  startNext = finished.resolve
})

// This runs after the test's teardown, even if the test failed.
test.serial.afterEach.always(() => startNext())
