/* The least that a container costs: what any runtime must ask of the kernel, in one C program without a configuration,
 * a record or a second command. Usage:
 *
 *   floor run ROOT GROUP [net]   the program /bin/true in a container on the folder ROOT, in the control groups GROUP
 *   floor rss PROGRAM [ARG...]   run a program; print its largest resident memory in KiB
 *
 * `rss` is here because a child's figure never lies below that of the program that started it, and nothing is smaller.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/sched.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define COUNT(array) (sizeof(array) / sizeof *(array))

static const char *const controllers[] = {"cpu", "cpuset", "memory", "pids", "devices", "freezer", "blkio", "cpuacct"};

static void must(int result, const char *step) {
	if (result < 0) {
		fprintf(stderr, "floor: %s: %s\n", step, strerror(errno));
		_exit(1);
	}
}

static void put(const char *path, const char *text) {
	int file = open(path, O_WRONLY | O_CLOEXEC);
	must(file, path);
	must(write(file, text, strlen(text)), path);
	close(file);
}

static void fresh(const char *kind, const char *target, unsigned long flags, const char *options) {
	mkdir(target, 0755);
	must(mount(kind, target, kind, flags, options), target);
}

static void device(const char *path, int major, int minor) {
	must(mknod(path, S_IFCHR | 0666, (dev_t)(major << 8 | minor)), path);
}

/* As `runc spec` has it: eight mounts, masked and read-only paths, three capabilities. */
static void enter(const char *root) {
	static const char *const masked[] = {"/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/timer_list", "/proc/timer_stats", "/proc/sched_debug", "/proc/scsi", "/sys/firmware"};
	static const char *const readonly[] = {"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"};
	const unsigned long tight = MS_NOSUID | MS_NOEXEC | MS_NODEV;

	must(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL), "private mounts");
	must(mount(root, root, NULL, MS_BIND | MS_REC, NULL), "bind the root");
	must(chdir(root), "enter the root");
	fresh("proc", "proc", 0, NULL);
	fresh("tmpfs", "dev", MS_NOSUID | MS_STRICTATIME, "mode=755,size=65536k");
	fresh("devpts", "dev/pts", MS_NOSUID | MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620,gid=5");
	fresh("tmpfs", "dev/shm", tight, "mode=1777,size=65536k");
	fresh("mqueue", "dev/mqueue", tight, NULL);
	fresh("sysfs", "sys", tight | MS_RDONLY, NULL);
	fresh("tmpfs", "sys/fs/cgroup", tight, "mode=755");
	device("dev/null", 1, 3);
	device("dev/zero", 1, 5);
	device("dev/full", 1, 7);
	device("dev/random", 1, 8);
	device("dev/urandom", 1, 9);
	device("dev/tty", 5, 0);
	must(symlink("/proc/self/fd", "dev/fd"), "link");
	must(syscall(SYS_pivot_root, ".", "."), "leave the host's root");
	must(umount2(".", MNT_DETACH), "let go of the host's root");
	must(chdir("/"), "enter /");
	must(mount(NULL, "/", NULL, MS_REMOUNT | MS_BIND | MS_RDONLY, NULL), "read-only root");
	for (size_t at = 0; at < COUNT(readonly); at++)
		if (mount(readonly[at], readonly[at], NULL, MS_BIND | MS_REC, NULL) == 0)
			must(mount(NULL, readonly[at], NULL, MS_REMOUNT | MS_BIND | MS_RDONLY | tight, NULL), readonly[at]);
	for (size_t at = 0; at < COUNT(masked); at++)
		if (mount("/dev/null", masked[at], NULL, MS_BIND, NULL) < 0 && errno == ENOTDIR)
			must(mount("tmpfs", masked[at], "tmpfs", MS_RDONLY, NULL), masked[at]);
	sethostname("container", 9);
}

static void drop(void) {
	const unsigned kept = 1u << CAP_AUDIT_WRITE | 1u << CAP_KILL | 1u << CAP_NET_BIND_SERVICE;
	struct __user_cap_header_struct header = {_LINUX_CAPABILITY_VERSION_3, 0};
	struct __user_cap_data_struct data[2] = {{kept, kept, 0}, {0, 0, 0}};
	for (int cap = 0; cap <= CAP_LAST_CAP; cap++)
		if (cap > 31 || !(kept >> cap & 1))
			prctl(PR_CAPBSET_DROP, cap, 0, 0, 0);
	must(syscall(SYS_capset, &header, data), "drop capabilities");
	must(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "no new privileges");
}

/* The cheapest filter there is. Compiling and loading an engine's profile is left to the runtimes. */
static void filter(void) {
	struct sock_filter allow = BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
	struct sock_fprog program = {1, &allow};
	must((int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, 0, &program), "load a filter");
}

/* A file of a group, or its directory. Version 2 has no controller in its paths. */
static const char *in_group(const char *controller, const char *group, const char *file) {
	static char path[4096];
	snprintf(path, sizeof path, "/sys/fs/cgroup/%s/%s/%s", controller, group, file);
	return path;
}

/* The limits are those of the bundle in runtime.rs. */
static void make_v1(const char *group) {
	static const char *const sets[] = {"cpuset.cpus", "cpuset.mems"};
	for (size_t at = 0; at < COUNT(controllers); at++)
		must(mkdir(in_group(controllers[at], group, ""), 0755), controllers[at]);
	/* A new cpuset is empty, and takes nobody in before it has what its parent has. */
	for (size_t set = 0; set < COUNT(sets); set++) {
		char value[256] = {0};
		int file = open(in_group("cpuset", "", sets[set]), O_RDONLY | O_CLOEXEC);
		must((int)read(file, value, sizeof value - 1), sets[set]);
		close(file);
		put(in_group("cpuset", group, sets[set]), value);
	}
	put(in_group("memory", group, "memory.limit_in_bytes"), "268435456");
	put(in_group("cpu", group, "cpu.cfs_quota_us"), "200000");
	put(in_group("pids", group, "pids.max"), "2048");
}

static int make_v2(const char *group) {
	must(mkdir(in_group("", group, ""), 0755), group);
	put(in_group("", group, "memory.max"), "268435456");
	put(in_group("", group, "cpu.max"), "200000 100000");
	put(in_group("", group, "pids.max"), "2048");
	return open(in_group("", group, ""), O_RDONLY | O_CLOEXEC);
}

static int run(const char *root, const char *group, int with_network) {
	const int is_v2 = access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0;
	struct clone_args args = {0};
	int status;

	args.flags = CLONE_NEWPID | CLONE_NEWNS | CLONE_NEWUTS | CLONE_NEWIPC | (with_network ? CLONE_NEWNET : 0);
	args.exit_signal = SIGCHLD;
	if (is_v2) {
		args.flags |= CLONE_INTO_CGROUP;
		args.cgroup = (unsigned)make_v2(group);
	} else {
		make_v1(group);
	}
	long child = syscall(SYS_clone3, &args, sizeof args);
	must((int)child, "clone");
	if (child == 0) {
		/* A thread that moves itself does not wait for the other CPUs. */
		for (size_t at = 0; !is_v2 && at < COUNT(controllers); at++)
			put(in_group(controllers[at], group, "tasks"), "0");
		must(unshare(CLONE_NEWCGROUP), "cgroup namespace");
		enter(root);
		drop();
		filter();
		execl("/bin/true", "true", (char *)NULL);
		must(-1, "/bin/true");
	}
	must(waitpid((pid_t)child, &status, 0), "wait");
	for (size_t at = 0; at < (is_v2 ? 1 : COUNT(controllers)); at++)
		must(rmdir(in_group(is_v2 ? "" : controllers[at], group, "")), group);
	return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

static int rss(char **command) {
	struct rusage usage;
	int status;
	pid_t child = fork();
	if (child == 0) {
		execvp(command[0], command);
		must(-1, command[0]);
	}
	must(wait4(child, &status, 0, &usage), "wait");
	printf("%ld\n", usage.ru_maxrss);
	return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

int main(int count, char **words) {
	if (count >= 4 && strcmp(words[1], "run") == 0)
		return run(words[2], words[3], count > 4);
	if (count >= 3 && strcmp(words[1], "rss") == 0)
		return rss(words + 2);
	fprintf(stderr, "usage: floor run ROOT GROUP [net] | floor rss PROGRAM [ARG...]\n");
	return 2;
}
