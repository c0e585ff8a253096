"""The optional parts of a workload. Each has defaults, so a workload replaces only the parts that it can improve.

    Scripts          operations that are listed in advance: by a file, for the model checker, or by a player
    Probing          extra operations that test whether a kind of operation or a key is served
    AroundFaults     what a stepwise run sends just before and after each fault
    RepeatedWrites   further attempts of one write, for a service that promises to apply it once
    Messaging        what `request` and `outcome` leave open about the messages

`queue.py` is a short example. It ends with a subclass of two parts, and names them in `Workload.parts`.
The runner then calls `workload.part(Scripts).small_script()`.
"""
