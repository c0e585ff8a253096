"""Spares a trial the long wait that an earlier trial has already made in vain.

One bug often makes dozens of trials wait for the same thing. So each long wait has a *key*, which says what it waits
for, such as "no failover after the pause of worker". A wait that runs out adds its key to a set, which the search hands
to the following trials. Their waits with that key are *cut short*. The trial that confirms a suspect starts with an
empty set, and so waits the full time.
"""

FutileWaits = set[str]
"""The keys of the waits that have run out. Each phase of a trial may add to the set that it gets."""
