/** Which process has a socket, from `/proc`. */
import { readdir, readlink } from 'node:fs/promises'
import { systemCode } from '../base/storage-error.ts'

/** Its pid; `likely` is looked at first. Undefined: none that this process may look into. */
export async function processWithSocket(inode: number, likely = 0): Promise<number | undefined> {
  const all = (await readdir('/proc')).map(Number).filter((pid) => pid > 0)
  const others = all.filter((pid) => pid !== likely).toReversed()
  for (const pid of [likely, ...others]) {
    if (await hasSocket(pid, inode)) return pid
  }
  return undefined
}

async function hasSocket(pid: number, inode: number): Promise<boolean> {
  const directory = `/proc/${pid}/fd`
  const names = (await maybe(readdir(directory))) ?? []
  const links = await Promise.all(names.map((name) => maybe(readlink(`${directory}/${name}`))))
  return links.includes(`socket:[${inode}]`)
}

/** Undefined for what is gone by now, or another user's. */
export async function maybe<T>(reading: Promise<T>): Promise<T | undefined> {
  try {
    return await reading
  } catch (error) {
    if (systemCode(error) === undefined) throw error
    return undefined
  }
}
