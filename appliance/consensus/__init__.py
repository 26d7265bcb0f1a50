"""Floor 4: Raft by PySyncObj behind a guard. The only package that imports pysyncobj.

Floor 5 drives `Engine`. appliance/consensus/hazards.md explains the numbers of the hazards (H1, H2 and so on).
"""

from appliance.consensus.engine import Engine
from appliance.consensus.events import ConsensusEvent, EventLog
from appliance.consensus.log import LogImage
from appliance.consensus.options import ConsensusOptions

__all__ = ["ConsensusEvent", "ConsensusOptions", "Engine", "EventLog", "LogImage"]
