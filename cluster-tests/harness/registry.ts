/** Runs the registry from Debian's `docker-registry` package. */
import { spawn } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'

export const USER = 'ann'
/** This password and its bcrypt hash are a crypt_blowfish test vector. */
export const PASSWORD = '0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789'
const HASH = '$2a$05$abcdefghijklmnopqrstuu5s2v8.iXieOjg/.AySBTTZIIVFJeBui'

/** Starts a registry with a single user. */
export async function startRegistry(directory: string, host: string): Promise<AsyncDisposable> {
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, 'users'), `${USER}:${HASH}\n`)
  const configuration = {
    version: 0.1,
    storage: { filesystem: { rootdirectory: join(directory, 'data') } },
    http: { addr: host, secret: 'test-secret' },
    auth: { htpasswd: { realm: 'test', path: join(directory, 'users') } },
  }
  // JSON is valid YAML.
  const path = join(directory, 'config.yml')
  writeFileSync(path, JSON.stringify(configuration))
  const child = spawn('docker-registry', ['serve', path], { stdio: 'ignore' })
  const exited = new Promise<void>((resolve) => child.once('exit', () => resolve()))
  await until('the registry to respond', async () => {
    const response = await fetch(`http://${host}/v2/`).catch(() => undefined)
    return response?.status === 401
  })
  return {
    async [Symbol.asyncDispose]() {
      child.kill()
      await exited
    },
  }
}
