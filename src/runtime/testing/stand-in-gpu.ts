/** A CDI spec in the shape of NVIDIA's, in which harmless devices stand in for two GPUs. */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * Defines `nvidia.com/gpu=0`, `=1` and `=all`. Containers may open /dev/nvidiactl only with a
 * cgroup rule. The hook appends a line to the file `hooks` in `directory`.
 */
export function writeStandInGpu(directory: string): void {
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, 'libgpu.so'), 'library\n')
  const spec = `---
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
- name: "0"
  containerEdits:
    deviceNodes: [&first {path: /dev/nvidia0, hostPath: /dev/zero, fileMode: 0660}]
- name: "1"
  containerEdits:
    deviceNodes: [&second {path: /dev/nvidia1, hostPath: /dev/full}]
- name: all
  containerEdits:
    deviceNodes: [*first, *second]
containerEdits:
  env: [GPU_DRIVER=stand-in]
  additionalGids: [44]
  deviceNodes: [{path: /dev/nvidiactl, type: c, major: 1, minor: 11, permissions: w}]
  mounts:
  - hostPath: ${directory}/libgpu.so
    containerPath: /usr/lib/libgpu.so
    options: [ro, nosuid, nodev, bind]
  hooks:
  - hookName: createRuntime
    path: /bin/sh
    args: [sh, -c, 'read -r state; echo ran >>"$LOG"']
    env: [LOG=${directory}/hooks]
`
  writeFileSync(join(directory, 'nvidia.new'), spec)
  renameSync(join(directory, 'nvidia.new'), join(directory, 'nvidia.yaml'))
}
