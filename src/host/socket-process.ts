/** Finds the process that owns a socket by searching `/proc`. */
import { readdir, readlink } from 'node:fs/promises'
import { systemErrorCode } from '../base/errors.ts'

/**
 * Returns the owner's PID, checking `likelyPid` first, or undefined if no visible process owns it.
 */
export async function findSocketOwner(inode: number, likelyPid = 0): Promise<number | undefined> {
  const all = (await readdir('/proc')).map(Number).filter((pid) => pid > 0)
  const others = all.filter((pid) => pid !== likelyPid).toReversed()
  for (const pid of [likelyPid, ...others]) {
    if (await hasSocket(pid, inode)) return pid
  }
  return undefined
}

async function hasSocket(pid: number, inode: number): Promise<boolean> {
  const directory = `/proc/${pid}/fd`
  const names = (await ignoreProcErrors(readdir(directory))) ?? []
  const links = await Promise.all(
    names.map((name) => ignoreProcErrors(readlink(`${directory}/${name}`))),
  )
  return links.includes(`socket:[${inode}]`)
}

/** Resolves to undefined if the `/proc` entry has disappeared or belongs to another user. */
export async function ignoreProcErrors<T>(reading: Promise<T>): Promise<T | undefined> {
  try {
    return await reading
  } catch (error) {
    if (systemErrorCode(error) === undefined) throw error
    return undefined
  }
}
