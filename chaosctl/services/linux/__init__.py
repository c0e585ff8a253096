"""The Linux mechanisms behind faults on real programs: TCP proxy, packet switch, process trees and disks."""
