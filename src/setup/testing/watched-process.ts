/**
 * A stand-in for the daemon under systemd's watchdog. On SIGUSR2 it appends to a file in the given
 * directory from its main thread, which blocks if that file is a FIFO or its disk is stalled.
 */
import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { silentLogger } from '../../base/log.ts'
import { reportReady } from '../system/notify-systemd.ts'

const [directory = ''] = process.argv.slice(2)
process.on('SIGUSR2', () => appendFileSync(join(directory, 'file'), 'written\n'))
setInterval(() => {}, 60_000)
await reportReady(silentLogger, directory)
