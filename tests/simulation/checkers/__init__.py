"""The checkers: properties that hold at every step, each in its own module, independent of the workload.

A checker that fails raises CheckFailed with its name. Ablation tests assert which check found a broken guard.
"""

from tests.simulation.checkers.alarms import AlarmChecker
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.promises import PromiseChecker
from tests.simulation.checkers.quorums import QuorumChecker
from tests.simulation.checkers.raft import RaftChecker
from tests.simulation.checkers.roles import RoleChecker
from tests.simulation.checkers.state import StateChecker
from tests.simulation.checkers.votes import VoteChecker
from tests.simulation.checkers.watches import WatchChecker

__all__ = [
    "AlarmChecker",
    "Checker",
    "PromiseChecker",
    "QuorumChecker",
    "RaftChecker",
    "RoleChecker",
    "StateChecker",
    "VoteChecker",
    "WatchChecker",
]
