"""Attaches an eBPF program that replaces one IPv4 address in each connect() of a cgroup.

usage: socket_balancer.py CGROUP_DIRECTORY DIALED REAL
"""

import ctypes
import os
import platform
import socket
import struct
import sys

SYS_BPF = {"x86_64": 321, "aarch64": 280}[platform.machine()]
PROG_LOAD, PROG_ATTACH = 5, 8
CGROUP_SOCK_ADDR, INET4_CONNECT = 18, 10
ADDRESS_OFFSET = 4  # of user_ip4 in struct bpf_sock_addr


def bpf(command, attributes):
    result = ctypes.CDLL(None, use_errno=True).syscall(SYS_BPF, command, attributes, len(attributes))
    if result < 0:
        raise OSError(ctypes.get_errno(), f"bpf command {command} failed")
    return result


def instruction(opcode, target=0, source=0, offset=0, value=0):
    return struct.pack("<BBhi", opcode, source << 4 | target, offset, value)


directory, *addresses = sys.argv[1:]
dialed, real = (int.from_bytes(socket.inet_aton(text), "little", signed=True) for text in addresses)
program = [
    instruction(0x61, 2, 1, ADDRESS_OFFSET),  # r2 = context.user_ip4
    instruction(0x56, 2, offset=2, value=dialed),  # if r2 != dialed, skip two instructions
    instruction(0xB4, 2, value=real),  # r2 = real
    instruction(0x63, 1, 2, ADDRESS_OFFSET),  # context.user_ip4 = r2
    instruction(0xB7, 0, value=1),  # r0 = allow
    instruction(0x95),  # return r0
]
code, license_name = (ctypes.create_string_buffer(data) for data in (b"".join(program), b""))
pointers = map(ctypes.addressof, (code, license_name))
loaded = bpf(PROG_LOAD, struct.pack("<IIQQ44xI", CGROUP_SOCK_ADDR, len(program), *pointers, INET4_CONNECT))
bpf(PROG_ATTACH, struct.pack("<IIII", os.open(directory, os.O_RDONLY), loaded, INET4_CONNECT, 0))
