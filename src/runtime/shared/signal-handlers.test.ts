import { constants } from 'node:os'
import test from 'ava'
import { statusShowsHandler } from './signal-handlers.ts'

// The masks were recorded from real processes.
for (const [state, blocked, caught, expected] of [
  ['Node.js before it has run its script', '0000000000000200', '0000000100004402', []],
  ['Node.js while it creates a thread', 'fffffffffffbfeff', '0000000100004002', []],
  ['Node.js while it installs handlers', 'fffffffe7ffbfeff', '0000000100004403', ['SIGHUP']],
  ['the WebAssembly host', '0000000000000200', '0000000120006c27', ['SIGHUP', 'SIGPWR']],
  ['runc before it executes the program', '0000000000000000', 'fffffffd7fc1feff', []],
  ['bash with traps', '0000000000010000', '0000000043817efb', ['SIGHUP', 'SIGPIPE']],
  ['a program that blocks only SIGHUP', '0000000000000001', '0000000000000000', ['SIGHUP']],
] as const) {
  test(`the signals handled by ${state}`, (t) => {
    const status = `SigBlk:\t${blocked}\nSigIgn:\t0000000000001000\nSigCgt:\t${caught}\n`
    const handled = (['SIGHUP', 'SIGPIPE', 'SIGPWR'] as const).filter((name) =>
      statusShowsHandler(status, constants.signals[name]),
    )
    t.deepEqual(handled, [...expected])
  })
}
