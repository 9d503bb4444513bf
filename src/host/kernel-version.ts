/** Checks the version of the host's kernel. */
import { release } from 'node:os'

export function isKernelAtLeast(major: number, minor: number): boolean {
  const [kernelMajor = 0, kernelMinor = 0] = release().split('.').map(Number)
  return kernelMajor > major || (kernelMajor === major && kernelMinor >= minor)
}
