# Sets `machine` and `architecture`, the kernel's and Debian's name for the processor of a binary.
read_architecture() { # binary
  case $(LC_ALL=C readelf --file-header "$1") in
    *X86-64*) machine=x86_64 architecture=amd64 ;;
    *AArch64*) machine=aarch64 architecture=arm64 ;;
    *) echo "packaging: $1 is neither for x86-64 nor for arm64; install it with cargo install" >&2; exit 2 ;;
  esac
}
