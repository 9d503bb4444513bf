/** Lets crun, which runs both containers and builds, work on a host with hybrid cgroups. */

/**
 * A shell command that hides the cgroup v2 tree, in a mount namespace of its own. crun still makes
 * directories there, so an unmount would not do: systemd makes the parent read-only. The options
 * keep mount from reading the mount table, which has entries for every container.
 */
export const HIDE_UNIFIED_TREE = 'mount -cin -t tmpfs tmpfs /sys/fs/cgroup/unified'
