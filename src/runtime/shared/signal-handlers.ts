/** Finds out from `/proc` whether a process that has just started is ready for a signal. */
import { readTextFile } from '../../base/json-file.ts'

/** Linux never sends SIGSTKFLT, so only a mask that covers all signals includes it. */
const UNUSED_SIGNAL = 16

/** Whether the process has a handler for the signal, or blocks it to receive it synchronously. */
export async function handlesSignal(pid: number, number: number): Promise<boolean> {
  return statusShowsHandler((await readTextFile(`/proc/${pid}/status`)) ?? '', number)
}

/**
 * A mask that covers all signals proves nothing. The C library blocks them all while it creates a
 * thread or a process, and Go catches them all from the start. That includes runc's init process,
 * which has the task's PID until it executes the program.
 */
export function statusShowsHandler(status: string, number: number): boolean {
  return [...status.matchAll(/^Sig(?:Cgt|Blk):\s*([\da-f]+)$/gm)].some(([, digits]) => {
    const mask = BigInt(`0x${digits}`)
    return includesSignal(mask, number) && !includesSignal(mask, UNUSED_SIGNAL)
  })
}

function includesSignal(mask: bigint, number: number): boolean {
  return ((mask >> BigInt(number - 1)) & 1n) === 1n
}
